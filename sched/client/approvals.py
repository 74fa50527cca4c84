"""Lists and decides the tool calls that wait for an approval, as plans (`plans.py`).

A decision is a signal. The client reads the wait before it sends the signal, to refuse one that does not fit. It reads the wait
again afterwards, because another decision or the timeout may have come in between.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any, NamedTuple

from rota.sched.base.arguments import check_count, check_filled, check_text
from rota.sched.base.durations import rfc3339
from rota.sched.base.errors import Conflict, NotFound, Refused
from rota.sched.base.ids import RunKey
from rota.sched.client import plans
from rota.sched.client.lists import Listing
from rota.sched.client.show import naming
from rota.sched.model.approvals import Approval, Decided, ToolCall, decision
from rota.sched.model.filters import JOB_FILTERS, checked
from rota.sched.model.request import SCOPE_LIMIT
from rota.sched.model.steps import check_name, new_signal
from rota.sched.store.common.approvals import ApprovalWait, approval_waits
from rota.sched.store.common.steps import send_signal
from rota.sched.store.transaction import Queries, Transaction, transaction
from rota.sched.store.views import Filter
lazy from rota.sched.client.plans import Plan
lazy from rota.sched.store.protocol import Store

PAGE = 200
"""The most runs whose approvals a list reads at once."""
FILTERS = {name: JOB_FILTERS[name] for name in ("queue", "handler", "tenant", "job")}
REASON_LIMIT = 10_000


class Approvals(Listing[Approval]):
    """The open approvals of live runs, page by page. Raises UsageError for an invalid argument."""

    def __init__(self, which: Mapping[str, Any], limit: int | None) -> None:
        super().__init__("run", Filter(**checked(which, FILTERS), asks=True, limit=None, page=PAGE))
        if limit is not None:
            check_count(limit, "limit")
        self._left = limit

    def next_page(self, store: Store) -> Plan[Sequence[Approval]]:
        rows: Sequence[Any] = yield from super().next_page(store)
        runs = {_key(row): row for row in rows}
        now, waits = yield _read(store, [*runs])
        found = (
            _approval(runs[wait.run], wait, call)
            for wait in waits
            for call in wait.request.unanswered
            if call.field == "approvals" and _is_open(wait, now)
        )
        page = [*islice(found, self._left)]
        if self._left is not None:
            self._left -= len(page)
            self.ended |= not self._left
        return page


class Decision(NamedTuple):
    """A request to approve or deny the call of one approval."""

    approval: str
    approved: bool
    by: str
    reason: str | None = None


def deciding(store: Store, target: str, given: Decision, sender: str, connection: object | None) -> Plan[Decided]:
    """Carries out `Client.approve` and `Client.deny`."""
    check_name(given.approval, "the id of the approval")
    check_text(given.by, "by", SCOPE_LIMIT)
    if given.reason is not None:
        check_text(given.reason, "reason", REASON_LIMIT)
        check_filled(given.reason, "reason")
    connection = plans.joining(store, connection)

    def ask[T](txn: Transaction[T]) -> Plan[T]:
        if connection is None:
            return (yield from plans.retry_in_doubt(lambda _: txn, "repeat the decision, which is safe"))
        answer: T = yield connection, txn
        return answer

    job, tick = yield from naming(store, target)
    view = yield store.show(job, tick, 20)
    runs = [*map(_key, (*view.runs, *view.dead, *view.history))]
    now, waits = yield from ask(_read(store, runs))
    wait, call = _find(waits, given.approval, target)
    if duplicate := call.answer is not None:
        return _answer(wait, call, given, duplicate=duplicate)
    if not _is_open(wait, now):
        raise _too_late(wait, call, now)
    value = decision(call.id, given.by, approved=given.approved, reason=given.reason)
    signal, duplicate = new_signal(wait.token, value, f"approval {call.id}", sender), True
    with suppress(Conflict):  # another decision has the signal key
        duplicate = (yield from ask(send_signal(store, *wait.run, signal))).duplicate
    now, waits = yield from ask(_read(store, [wait.run]))
    wait, call = _find(waits, given.approval, target)
    if call.answer is None:
        raise _too_late(wait, call, now)
    return _answer(wait, call, given, duplicate=duplicate)


@transaction(reads=True)
def _read(store: Store, runs: Sequence[RunKey]) -> Queries[tuple[str, list[ApprovalWait]]]:
    return rfc3339((yield from store.clock())), (yield from approval_waits(store, runs))


def _key(run: Mapping[str, Any]) -> RunKey:
    return RunKey(run["job_id"], run["scheduled_for"])


def _is_open(wait: ApprovalWait, now: str) -> bool:
    return wait.listens and (wait.until is None or now < wait.until)


def _approval(run: Mapping[str, Any], wait: ApprovalWait, call: ToolCall) -> Approval:
    times = wait.begun_at, wait.until
    return Approval(
        call.id, *wait.run, run["handler"], run["tenant"], call.tool, call.args, *times, wait.token, call.call_id
    )


def _find(waits: Sequence[ApprovalWait], approval: str, target: str) -> tuple[ApprovalWait, ToolCall]:
    calls = [(wait, call) for wait in waits for call in wait.request.calls if call.field == "approvals"]
    for wait, call in calls:
        if call.id == approval:
            return wait, call
    twins = any(call.call_id == approval for _, call in calls)
    hint = "that is the model's id of a call, which can come again in a later response. " if twins else ""
    raise NotFound(
        f"job {target} has no approval {approval!r}: {hint}`rota approvals` lists the open ones with their ids"
    )


def _answer(wait: ApprovalWait, call: ToolCall, given: Decision, *, duplicate: bool) -> Decided:
    if (call.verdict == "approved") != given.approved:
        by = f" by {call.by}" if call.by else ""
        raise Conflict(
            f"the call of {call.tool} in approval {call.id} was already {call.verdict}{by}, and that is final"
        )
    left = len(wait.request.unanswered) if wait.listens else 0
    return Decided(call.id, wait.run.job_id, call.tool, call.args, given.approved, call.by, duplicate, left)


def _too_late(wait: ApprovalWait, call: ToolCall, now: str) -> Refused:
    late = wait.until is not None and wait.until <= now
    why = f"its time ran out at {wait.until}, which denies it" if late else "its run no longer waits for it"
    return Refused(f"the call of {call.tool} in approval {call.id} takes no decision, because {why}")
