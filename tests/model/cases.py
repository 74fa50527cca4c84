"""Check the protocol as the code implements it, and with each rule left out.

    cases.py [NAME...]   run these cases (default: all short ones)
    cases.py --list      list all cases

The exit status is 1 if a case does not have the expected result.
"""

from __future__ import annotations

import sys
from dataclasses import replace
from typing import NamedTuple

from backfill import Backfill
from explore import Feature, Result, explore, explore_feature, report
from needs import Needs
from protocol import ALL, WRITES, Rules

WORKER = (
    "worker crashes",
    "worker pauses",
    "begin lost",
    "begin late",
    "finish lost",
    "finish late",
    "fail lost",
    "fail late",
    "cut",
    "duplicate",
    "release",
)
SCHEDULER = ("scheduler crashes", "scheduler pauses", "claim lost", "ready lost", "confirm lost")
ALONE = {"workers": 1, "schedulers": 1}


class Case(NamedTuple):
    """Rules, and the property that they must violate, or `None` if they hold."""

    rules: Rules | Feature
    violates: str | None = None


HOLDS = {
    "code": Case(Rules(faults=ALL)),
    "worker": Case(Rules(faults=("worker pauses", "fail lost"), at_once=2, schedulers=1)),
    "scheduler": Case(Rules(faults=SCHEDULER, at_once=2, workers=1)),
    "users": Case(Rules(faults=("worker pauses", "finish lost"), cancels=1, redrives=1, schedulers=1)),
    "poison": Case(Rules(faults=("worker crashes",), at_once=2, poison=2, schedulers=1)),
    "reconciler": Case(Rules(faults=("worker crashes", "message lost"), suspicions=1, schedulers=1)),
    "prefetch": Case(Rules(faults=("worker pauses", "cut", "fail lost"), prefetch=2, schedulers=1)),
    "guard": Case(Rules(faults=("worker pauses", "fail lost"), guard_copies=True, schedulers=1, workers=1)),
    "ticks": Case(Rules(faults=("claim lost",), ticks=2, workers=1)),
    "writes": Case(Rules(faults=(*WORKER, *WRITES), writes=True, schedulers=1)),
    "group": Case(Rules(faults=WRITES, writes=True, ticks=2, prefetch=2, attempts=1, **ALONE)),
    "portions": Case(Rules(faults=("worker pauses", *WRITES), portions=2, redrives=1, attempts=1, **ALONE)),
}
LONG = {
    "code-2": Case(Rules(faults=ALL, at_once=2)),
    "worker-2": Case(Rules(faults=WORKER, at_once=2, schedulers=1)),
    "users-all": Case(Rules(faults=ALL, cancels=1, redrives=1)),
    "reconciler-all": Case(Rules(faults=(*ALL, "message lost"), suspicions=1)),
    "prefetch-2": Case(Rules(faults=WORKER, prefetch=2, schedulers=1)),
    "guard-1": Case(Rules(faults=("worker crashes", "worker pauses", "fail lost"), guard_copies=True, schedulers=1)),
    "ticks-1": Case(Rules(faults=SCHEDULER, ticks=2, workers=1)),
    "revived": Case(Rules(faults=WORKER, late_beat="revives", schedulers=1)),
    "writes-2": Case(Rules(faults=(*WORKER, *WRITES), at_once=2, writes=True, portions=1, schedulers=1)),
    "no-dispatch-number": Case(Rules(faults=ALL, begin_checks_dispatch=False, redrives=1)),
}
WITHOUT = {
    "cancel-on-release": Case(
        Rules(faults=("worker pauses", "release", "begin lost"), cancels=1, schedulers=1, cancel_on_release=False), "S8"
    ),
    "1-state-and-recovery-fence": Case(
        Rules(faults=WORKER, check_state=False, recovery_fence="keep", schedulers=1), "S2"
    ),
    "1-state-and-retry-fence": Case(Rules(faults=WORKER, check_state=False, retry_fence="keep", schedulers=1), "S2"),
    "1-fence": Case(Rules(faults=("worker pauses",), check_fence=False), "S2"),
    "1-effect": Case(Rules(faults=("worker pauses",), effect="before the finish"), "S1"),
    "2-refused": Case(Rules(faults=("fail lost",), refused="ack", schedulers=1), "S3"),
    "3-disown": Case(Rules(faults=("begin lost",), disown=False, schedulers=1), "S3"),
    "4-adoption": Case(Rules(faults=("scheduler crashes",), adoption="once", live_claim=False, workers=1), "S3"),
    "5-one-claim": Case(
        Rules(faults=("scheduler crashes",), one_claim=False, ticks=2, recurring=False, workers=1, messages=3), "S3"
    ),
    "5-claim-lost": Case(Rules(faults=("claim lost",), claim_lost="continue"), "S3"),
    "5-watermark": Case(Rules(faults=("scheduler crashes",), at_once=2, watermark="sequence"), "S3"),
    "6-waiting": Case(
        Rules(faults=("dead letter", "scheduler crashes"), at_once=2, new_number="unchanged", workers=1), "S3"
    ),
    "7-reconciler": Case(Rules(reconciler="hasty", messages=3, workers=1, schedulers=1), "S3"),
    "8-verdict": Case(Rules(collector="verdict", redrives=1), "S7"),
    "8-drops": Case(Rules(faults=("dead letter",), collector="drops"), "S3"),
    "9-returned": Case(Rules(faults=("returned", "scheduler crashes"), at_once=2, returned="confirmed"), "S3"),
    "9-deferral": Case(Rules(faults=("cut", "deferral lost"), at_once=2, deferral="trusted", schedulers=1), "S3"),
    "10-one-number": Case(Rules(fence_column=False), "S3"),
    "11-recovery": Case(Rules(faults=("worker pauses",), recovery="once", live_begin=False, schedulers=1), "S3"),
    "12-fence": Case(Rules(faults=("worker pauses",), writes=True, group_executes="all", **ALONE), "S1"),
    "12-repeat": Case(Rules(faults=WRITES, writes=True, group_executes="completed or gone", **ALONE), "S1"),
    "12-other-way": Case(Rules(writes=True, other_way=True, **ALONE), "S9"),
    "13-repeats": Case(Rules(faults=WRITES, portions=2, unsure="repeats", **ALONE), "S1"),
    "13-skips": Case(Rules(faults=WRITES, portions=2, unsure="skips", **ALONE), "S9"),
    "portion-fence": Case(Rules(faults=("worker pauses",), portions=1, portion_fence=False, schedulers=1), "S1"),
    "portion-redrive": Case(Rules(portions=1, redrives=1, attempts=1, redrive_keeps=False, **ALONE), "S1"),
    "no-recovery": Case(Rules(faults=("worker crashes",), recovery="none"), "S3"),
}
# The reconciler repairs many failures of other rules minutes later. It is therefore off, except in its own case.
WITHOUT = {
    name: case._replace(rules=replace(case.rules, reconciler="off")) if case.rules.reconciler == "checked" else case
    for name, case in WITHOUT.items()
}
FEATURES = {
    "needs": Case(Needs()),
    "needs-regardless": Case(Needs(regardless=True)),
    "needs-old-snapshot": Case(Needs(regardless=True, asks="in the look"), "N1"),
    "needs-old-snapshot-hangs": Case(Needs(asks="in the look"), "S3"),
    "needs-no-lock": Case(Needs(lock=False, failures=0), "N2"),
    "needs-no-recheck": Case(Needs(recheck=False), "N2"),
    "needs-two-commits": Case(Needs(one_commit=False, failures=0), "S3"),
    "needs-adds-afterwards": Case(Needs(adds="afterwards"), "N1"),
    "needs-no-reopen": Case(Needs(regardless=True, reopen=False), "N1"),
    "backfill": Case(Backfill()),
    "backfill-no-lock": Case(Backfill(lock=False), "B1"),
    "backfill-history-first": Case(Backfill(reads=("succeeded", "run dead")), "B1"),
    "backfill-history-last": Case(Backfill(reads=("run", "dead", "succeeded")), "B1"),
    "backfill-forgets-dead": Case(Backfill(reads=("run succeeded",)), "B1"),
    "backfill-unfired": Case(Backfill(passed_only=False), "B1"),
}
CASES = HOLDS | WITHOUT | FEATURES | LONG
SHORT = [*HOLDS, *WITHOUT, *FEATURES]


def main(names: list[str]) -> int:
    """Run the cases and return the exit status."""
    if names == ["--list"]:
        print("\n".join(CASES))
        return 0
    wrong = 0
    for name in names:
        case = CASES[name]
        result = explore(case.rules) if isinstance(case.rules, Rules) else explore_feature(case.rules)
        print(report(name, result), flush=True)
        wrong += not as_expected(case, result)
    return min(wrong, 1)


def as_expected(case: Case, result: Result) -> bool:
    """Whether the result has the expected violation, or none if the rules hold."""
    if case.violates is None:
        return not result.violations
    return any(what.startswith(case.violates) for what in result.violations)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:] or SHORT))
