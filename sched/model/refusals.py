"""The reasons why a redrive or a discard leaves a run as it is. Pure.

Users get them as text, in `DeadResult.left`. Rota's own code reads only their kind, so any words here may change.
"""

from __future__ import annotations

from typing import Any, NamedTuple

WORDS = {
    "alive": "alive again: `rota show` prints the new run, `rota discard` removes the dead one",
    "took_effect": "its transaction has committed, and a redrive would repeat it: submit a job for the remaining work, and `rota discard` this run",
    "spared": "redriven as often as max_redrives allows",
    "elsewhere": "taken by another command: see `rota dead`",
    "died_again": "it has died again since this command first arrived: to redrive it, use a new message_id",
    "over_limit": "more runs were given than the limit allows: raise the limit to include this one",
    "replaced": "job {job} has replaced it, so it never runs again: discard the dead run",
    "key_taken": "job {job} now has the same key: redrive this run after that job has ended, or discard it",
    "given_up": "job {parent} has gone on without it: discard the dead run",
    "left_half_done": "job {parent} has gone on without job {job}, which is half done. Look at its steps with `rota show {job}`. If it has died in an undoing that is still needed, finish that with `rota redrive {job} --still-wanted`. Otherwise discard the dead run",
    "passed_over": "it would run jobs that their parent may have undone or given up. Check each call ({number} in all): {calls}. Discard the dead jobs and cancel the blocked ones that are no longer needed, and discard a dead parent that has no work left. If any are still needed, then add --still-wanted (`still_wanted` in Python and AMQP)",
    "doubted_call": "job {parent} {why}, and that call has these dead or blocked jobs ({number}): {jobs}",
    "passed_call": "began {steps} while its call {call!r} was open",
    "overtaken_call": "would go on after {steps}, whose time or signal has come, without waiting for its call {call!r}",
    "reported_call": "has died in its call {call!r}, so its on_dead handler {handler} may have cleaned up",
    "reported_child": "waits in its call {call!r} for a dead job whose on_dead handler {handler} may have cleaned up",
    "left_call": "no longer waits for its call {call!r}",
    "acted_outside": "its handler has submitted, signalled or committed outside its steps, as in an undoing, and a redrive may repeat or contradict that. Check what it has done. If it has undone its work, discard the run. To redrive it all the same, add --still-wanted, and to repeat a step whose error is stored, also --from-step",
    "being_handled": "job {parent} is running, and may be about to undo its steps because of this death: try again when that attempt has ended",
    "not_included": "a redriven parent waits for it, but takes along neither the jobs that its children need, nor the children of a live child: `rota dead` lists it. Redrive it if it can run again, and then the parent if that has died again",
    "with_parent": "job {parent}, which waits for it, is selected, too, and has not taken it along: to redrive this run by itself, name only this run",
    "old_children": "its children would keep their old arguments: to call new ones, add --from-step={step}, or name an earlier step if several calls are open. That also repeats the children that have succeeded. If there is no such step, or a child has a key, discard this run and submit a new job",
    "children_beside": "the children of step {step!r} would keep their old arguments, because this redrive does not repeat that step: redrive from a step before it, or discard this run and submit a new job",
    "half_done_below": "this redrive would drop the remaining work of running or half-done jobs below it, including any undoing. To finish them, let the live ones end, and redrive without --from-step. To drop them, first discard the dead ones and cancel the live ones ({number} in all): {jobs}",
    "key_below": 'this redrive would end children of a call that has a key or needs. A used key would then return such an ended child, instead of a new one. To let them finish, redrive without --from-step. If they have no key, a new one, or on_conflict="keep", first discard the dead ones and cancel the live ones ({number} in all): {jobs}',
    "no_step": "it has no stored step {step!r}: `rota show` lists its steps, and a redrive runs an unfinished step anyway",
    "lost_race": "the task of step {step!r} has probably lost a race to {winners}, or was cancelled together with it: to repeat them all, redrive from the winner, or from a step before them",
    "no_run": "there is no such run, or its history was dropped: `rota dead` lists dead runs",
    "live": "it is not dead but {state}: `rota show {run}` has the details",
    "ended": "it is not dead, it has ended as {outcome}: to run it again, submit a new job",
    "no_job": "{error}",
    "misfit": "{error}",
}
GIVEN_UP = frozenset({"given_up", "left_half_done"})
"""The kinds for which no parent waits for the run any more."""


class Refusal(NamedTuple):
    kind: str
    data: dict[str, Any]

    @property
    def text(self) -> str:
        return WORDS[self.kind].format(**self.data)


def refusal(kind: str, **data: Any) -> Refusal:
    return Refusal(kind, data)
