"""Applies a change of limits to held runs, and to runs that wait for a worker.

A claim stores the gates of each new run. A change that adds or removes a limit, or changes the argument that gives its
key, makes these gates out of date. The change itself renews the gates of the first PORTION runs, and stores a request
for a pass over all held runs. Schedulers then renew their gates, one batch in each transaction. The pass begins after
the change is committed, so it also finds the runs of claims that raced with the change.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from rota.sched.model.limits.groups import gates_in
lazy from rota.sched.model.limits.admission import HeldGroup
lazy from rota.sched.model.limits.gates import StoredLimit
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries

PORTION = 1000
"""The most runs that one transaction looks at."""


class Progress(NamedTuple):
    """The position of the pass over the held runs.

    after: the job id and scheduled time of the last run that the pass has seen. None before the first batch.
    again: whether another pass has to follow.
    """

    after: Sequence[str] | None = None
    again: bool = False


def store_limits(store: Store, old: Mapping[str, StoredLimit], new: Mapping[str, StoredLimit]) -> Queries[None]:
    """Stores limits, and applies their new rules and gates to the runs that wait."""
    yield from store.write_limits(new)
    reach_changed = any(_reach(old.get(name)) != _reach(limit) for name, limit in new.items())
    changed = [name for name, limit in sorted(new.items()) if name in old and _rules(old[name]) != _rules(limit)]
    if longest := max((new[name].longest_pause for name in changed if old[name].has_rate), default=0.0):
        yield from store.keep_starts(longest)
    for name in changed:
        yield from store.withdraw(name)
    if reach_changed and not changed:
        yield from store.withdraw(None)
    if reach_changed:
        yield from store.renew_gates(None, PORTION)
        yield from request_pass(store)


def _reach(limit: StoredLimit | None) -> object:
    """The parts of a limit that determine which runs it applies to, and under which key."""
    if limit is None or limit.useless:
        return None
    code = limit.code
    return list(limit.handlers), limit.key, code.get("except") or {}, code.get("keyed"), code.get("spared")


def _rules(limit: StoredLimit) -> object:
    """The parts of a limit that determine whether a run may start."""
    return {**limit.code, "except": None}, limit.own, limit.state.get("until", "")


def request_pass(store: Store) -> Queries[None]:
    """Asks the schedulers for a pass over all held runs.

    They finish the current pass first, so frequent changes starve no run.
    """
    progress = (yield from store.renewal()) or Progress()
    yield from store.note_renewal(progress._replace(again=True))


def next_portion(store: Store) -> Queries[bool]:
    """Does the next batch of the pass, if there is one.

    Returns whether runs are left. The caller must have called `lock_limits`.
    """
    progress = yield from store.renewal()
    if progress is None:
        return False
    if progress.after is None:
        yield from store.withdraw(None)
    after, skipped = yield from store.renew_gates(progress.after, PORTION)
    again = skipped or (progress.again and progress.after is not None)
    yield from store.note_renewal(Progress(after, again) if after or again else None)
    return after is not None


def without_outdated(store: Store, groups: Sequence[HeldGroup]) -> Queries[list[HeldGroup]]:
    """Leaves out the groups whose gates are still outdated, because their runs would be chosen but could not start.

    So that no run overtakes an older one, a group is also left out if an outdated group has an older run with one of
    the same gates. Only the oldest runs of each group are checked, so the returned groups count only those.
    """
    if not (groups and (yield from store.renewal())):
        return list(groups)
    checked = [group._replace(held=min(group.held, max(2, PORTION // len(groups)))) for group in groups]
    outdated = yield from store.outdated({group: group.held for group in checked})
    oldest: dict[tuple[str, ...], str] = {}
    for group in sorted(checked, key=lambda group: group.since, reverse=True):
        if group.limit_group in outdated:
            oldest |= dict.fromkeys(gates_in(group.limit_group), group.since)
    return [
        group
        for group in checked
        if group.limit_group not in outdated
        and all(group.since <= oldest.get(gate, group.since) for gate in gates_in(group.limit_group))
    ]
