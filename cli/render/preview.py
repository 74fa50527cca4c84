"""`rota preview` prints the fires of a schedule, and compares policies for clock changes and outages. It needs no store."""

from __future__ import annotations

from dataclasses import asdict
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any
from uuid import UUID

from rota.cli.render import output
from rota.sched.base.durations import count_text, rfc3339, seconds
from rota.sched.base.errors import UsageError
from rota.sched.timing.advice import advice
from rota.sched.timing.compare import clock_changes, outage
from rota.sched.timing.schedule import Schedule
from rota.sched.timing.ticks import Fire, fires, jitter_of
from rota.sched.timing.zones import instant_in, zone, zone_source

if TYPE_CHECKING:
    from rota.sched.timing.compare import ClockChange


def show_schedule(
    count: int,
    *,
    after: str | None = None,
    jitter: str | None = None,
    job: str | None = None,
    outage: str | None = None,
    around_dst: bool = False,
    **policies: Any,
) -> None:
    """Prints the next fires of a schedule, its fires near clock changes, or the effect of an outage."""
    if (jitter is None) != (job is None):
        raise UsageError("--jitter and --job belong together, because jitter depends on the job's id: give both")
    if jitter and not outage:
        policies["jitter"] = jitter
    schedule = Schedule(**policies)
    begin = datetime.now(UTC) if after is None else instant_in(after, "after", schedule.tz)
    if outage is not None:
        _show_outage(schedule, begin, seconds(outage, "--outage"))
    elif around_dst:
        _show_changes(schedule, begin, count)
    else:
        _show_fires(schedule, begin, count, job)


def _show_fires(schedule: Schedule, after: datetime, count: int, job: str | None) -> None:
    """Prints the next fires. For a given job, it also prints when each is due with the job's jitter."""
    found = fires(schedule, after, count + 1)  # one more, because the next fire limits the jitter of the last
    dues = [] if job is None else _dues(schedule, job, found)[:count]
    found = found[:count]
    value = {
        "fires": [_second(fire.utc) for fire in found],
        "local": [fire.local.isoformat() for fire in found],
        "nominal": [fire.nominal.isoformat() for fire in found],
        "notes": [fire.note for fire in found],
        "tz": schedule.tz,
        "tz_database": asdict(zone_source()),
        "advice": advice(schedule),
        **({"due": dues} if dues else {}),
    }
    columns = [f"LOCAL ({schedule.tz})", "UTC", *(["DUE (UTC)"] if dues else []), "NOTE"]
    output.table(columns, ([*_times(fire), *dues[n : n + 1], fire.note] for n, fire in enumerate(found)), "never")
    output.report(value, *advice(schedule))


def _dues(schedule: Schedule, job: str, found: list[Fire]) -> list[str]:
    try:
        job_id = str(UUID(job))
    except ValueError:
        raise UsageError(f"--job is {job!r}: give the full id of a job, 36 characters") from None
    following = [*(fire.utc for fire in found[1:]), None]
    return [rfc3339(f.utc + jitter_of(schedule, job_id, f.utc, n)) for f, n in zip(found, following, strict=True)]


def _show_changes(schedule: Schedule, after: datetime, count: int) -> None:
    """Prints the next two clock changes, and the fires near them under each value of the policy that applies."""
    changes = clock_changes(schedule, after, count)
    none = [] if changes else [f"the clock of {schedule.tz} does not change in the next three years"]
    value = {"tz": schedule.tz, "changes": [_change_as_json(change) for change in changes]}
    output.report(value, *none, *advice(schedule))
    for change in changes:
        there = change.at.astimezone(zone(schedule.tz))
        before = (there.replace(tzinfo=None) - change.moved).strftime("%H:%M")
        way = "forward" if change.policy == "dst_gap" else "back"
        output.say(f"{there:%a %Y-%m-%d}: at {before} the clock goes {way} to {there:%H:%M} ({_second(change.at)})")
        rows: list[tuple[object, ...]] = []
        for choice, near in change.fires.items():
            policy = f"{change.policy}={choice}"
            rows += [(policy, *_times(fire), fire.note) for fire in near] or [(policy, "none")]
        output.table(["POLICY", f"LOCAL ({schedule.tz})", "UTC", "NOTE"], rows, "")


def _change_as_json(change: ClockChange) -> dict[str, Any]:
    near = {value: [_second(fire.utc) for fire in found] for value, found in change.fires.items()}
    moved = int(change.moved.total_seconds())
    return {"at": _second(change.at), "moved_s": moved, "policy": change.policy, "fires": near}


def _show_outage(schedule: Schedule, until: datetime, length: float) -> None:
    """Prints the ticks that each misfire policy would run or skip after an outage of `length` seconds."""
    since = until - timedelta(seconds=length)
    count, plans = outage(schedule, since, until)
    policies: dict[str, Any] = {}
    rows = []
    for misfire, plan in plans.items():
        runs = [_second(tick) for tick in plan.fire]
        skipped = [{**asdict(each), "first": _second(each.first), "last": _second(each.last)} for each in plan.skipped]
        policies[misfire] = {"runs": runs, "skipped": skipped}
        why = "; ".join(each.text() for each in plan.skipped)
        rows.append([f"misfire={misfire}", len(runs), runs[0] if runs else None, runs[-1] if runs else None, why])
    due = "too many ticks to count" if count is None else count_text(count, "tick")
    value = {"since": _second(since), "until": _second(until), "due": count, "policies": policies}
    output.report(value, f"{due} in the outage from {value['since']} to {value['until']}")
    output.table(["POLICY", "RUNS", "FROM (UTC)", "TO (UTC)", "SKIPPED"], rows, "")


def _times(fire: Fire) -> tuple[str, str]:
    return fire.local.strftime("%a %Y-%m-%d %H:%M:%S %Z"), _second(fire.utc)


def _second(at: datetime) -> str:
    return at.strftime("%Y-%m-%dT%H:%M:%SZ")
