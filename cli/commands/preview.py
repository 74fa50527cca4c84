"""`rota preview` prints the fires of a schedule, and compares policies for clock changes and outages."""

import json
import re
import sys
from dataclasses import asdict
from datetime import UTC, datetime, timedelta
from difflib import get_close_matches
from typing import Annotated, Any
from uuid import UUID

import typer
from rota.cli import common
from rota.cli.common import command
from rota.cli.options import CALENDAR, DEFINITION, ENCODING, RECURRING, flag, given, repeated, text
from rota.sched.base.arguments import quoted
from rota.sched.base.durations import count_text, rfc3339, seconds
from rota.sched.base.errors import RotaError, UsageError
lazy from rota.cli.files import text_files
lazy from rota.cli.render import output
lazy from rota.sched.store.common.calendars import bound
lazy from rota.sched.store.transaction import transaction
lazy from rota.sched.timing.advice import advice, exclusion_advice
lazy from rota.sched.timing.calendars import tenant_of, unknown
lazy from rota.sched.timing.compare_policies import ClockChange, clock_changes, outage
lazy from rota.sched.timing.schedule import Schedule, when_from_json
lazy from rota.sched.timing.ticks import Fire, fires, jitter_of
lazy from rota.sched.timing.zones import instant_in, zone, zone_source


@command(
    "rota preview '*/15 9-17 * * mon-fri' --tz Europe/Paris --count 3",
    "rota preview '30 2 * * *' --tz Europe/Paris --around-dst",
    "rota preview '*/10 * * * *' --outage 1d --catchup-limit 20",
    "rota preview --every 2w --start '2030-01-07 09:00 Europe/Paris'",
    "rota preview '0 17 L * *' --tz Europe/Berlin --calendar DE-BE --roll previous",
    "rota preview --rrule 'FREQ=MONTHLY;BYDAY=2TU' --start '2030-01-01 09:00 Europe/Paris'",
    "rota preview --batch crons.jsonl",
    options={
        "after": text("Start after this time (RFC 3339, or a date). Default: now.", "T"),
        "batch": text("Read expressions from a file of JSON lines with expr, tz and after. - is stdin.", "FILE"),
        **ENCODING,
        "cron": repeated("Preview this cron expression, instead of EXPR. Repeatable.", "EXPR"),
        "every": text("Preview this interval instead of a cron expression.", "D"),
        "rrule": text("Preview this recurrence rule of RFC 5545 instead of a cron expression.", "RULE"),
        **{name: DEFINITION[name] for name in CALENDAR},
        "store": text("The store that has your own --calendar. Default: as for other commands.", "URL"),
        **{name: DEFINITION[name] for name in ("tz", "dst_gap", "dst_overlap", "start", "end", "exclude", "max_runs")},
        "jitter": text("Also print the due times with this jitter. Needs --job.", "D"),
        "job": text("The full id of the job for --jitter.", "UUID"),
        "around_dst": flag("--around-dst", "Compare the policies at the next two clock changes of the time zone."),
        "outage": text("Compare the misfire policies after an outage of this length.", "D"),
        **{name: DEFINITION[name] for name in ("catchup_window", "catchup_limit", "grace")},
    },
)
def preview(
    batch: str | None,
    encoding: str | None,
    expr: Annotated[str | None, typer.Argument(metavar="EXPR", help="The cron expression.")] = None,
    count: Annotated[int, typer.Option(metavar="N", min=1, max=1000, help="The number of fire times to print.")] = 5,
    **how: Any,
) -> None:
    """Print the next times at which a cron expression, an interval or a recurrence rule fires.

    The times are local and in UTC, with a note if a holiday or a clock change affects them. This command needs a store only for
    your own calendars.

    With --batch, options such as --tz and --after apply to each line that does not set the same field itself.
    """
    # `given` takes `after` for a submit's delay, which excludes a schedule.
    times = {name: value for name in RECURRING if (value := how.pop(name))}
    if len(times) + (expr is not None) + (batch is not None) != 1:
        raise UsageError(
            "give an expression, --cron, --every, --rrule or --batch FILE, and only one of them: "
            "rota preview '*/15 9-17 * * mon-fri' --tz Europe/Paris"
        )
    options = {name: value for name, value in given(how).items() if value is not None}
    if batch is not None:
        answer_batch(batch, count, encoding, **options)
    elif encoding is not None:
        raise UsageError("--encoding works only with --batch: leave it out")
    else:
        show_schedule(count, **(times or {"cron": expr}), **options)


def show_schedule(
    count: int,
    *,
    after: str | None = None,
    job: str | None = None,
    outage: str | None = None,
    around_dst: bool = False,
    store: str | None = None,
    **policies: Any,
) -> None:
    """Prints the next fires of a schedule, its fires near clock changes, or the effect of an outage."""
    if ("jitter" in policies) != (job is not None):
        raise UsageError("--jitter and --job belong together, because jitter depends on the job's id: give both")
    if "jitter" in policies and (outage is not None or around_dst):
        raise UsageError("--outage and --around-dst show ticks without jitter: leave out --jitter and --job")
    schedule = when_from_json(policies)
    assert isinstance(schedule, Schedule)
    schedule = _with_calendar(schedule, store)
    begin = datetime.now(UTC) if after is None else instant_in(after, "after", schedule.tz)
    if outage is not None:
        _show_outage(schedule, begin, seconds(outage, "--outage"))
    elif around_dst:
        _show_changes(schedule.anchored(begin), begin, count)
    else:
        _show_fires(schedule.anchored(begin), begin, count, job)


def _with_calendar(schedule: Schedule, store: str | None) -> Schedule:
    """Reads the schedule's calendar from the store, if it is one of the user's own."""
    if (name := schedule.own_calendar) is None:
        return schedule
    try:
        client = common.client(store)
    except UsageError as error:
        raise UsageError(f"{error}; without a store, {unknown(name, ())}") from None
    with client:
        return client.run(transaction(reads=True)(bound)(client.store, schedule, tenant_of(name)))


def _show_fires(schedule: Schedule, after: datetime, count: int, job: str | None) -> None:
    """Prints the next fires. For a given job, it also prints when each is due with the job's jitter."""
    found = fires(schedule, after, count + 1)  # one more, because the next fire limits the jitter of the last
    dues = [] if job is None else _dues(schedule, job, found)[:count]
    found = found[:count]
    sentences = [*advice(schedule), *exclusion_advice(schedule, after)]
    value = {
        "fires": [_second(fire.utc) for fire in found],
        "local": [fire.local.isoformat() for fire in found],
        "nominal": [fire.nominal.isoformat() for fire in found],
        "notes": [fire.note for fire in found],
        "tz": schedule.tz,
        "tz_database": asdict(zone_source()),
        "advice": sentences,
        **({"due": dues} if dues else {}),
    }
    columns = [f"LOCAL ({schedule.tz})", "UTC", *(["DUE (UTC)"] if dues else []), "NOTE"]
    output.table(columns, ([*_times(fire), *dues[n : n + 1], fire.note] for n, fire in enumerate(found)), "never")
    output.report(value, *sentences)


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
    output.report(value, *none, *advice(schedule), *exclusion_advice(schedule, after))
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
    count, plans = outage(schedule.anchored(since), since, until)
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


# --batch answers each JSON line of a file with a JSON line, in the same order.

OPTIONS = ("tz", "after", "start", "end", "exclude", "max_runs", "dst_gap", "dst_overlap", *CALENDAR)
"""The options that apply to a batch. A line can have a key of the same name, which wins."""
_KEYS = ("expr", "count", *OPTIONS)
_MEANT = {
    **dict.fromkeys(("timezone", "zone", "offset", "utcoffset", "crontz"), "tz"),
    **dict.fromkeys(("cron", "expression", "cronexpression", "cronexpr", "schedule"), "expr"),
    **dict.fromkeys(("from", "since", "starttime", "startafter"), "after"),
    **dict.fromkeys(("n", "limit"), "count"),
    **dict.fromkeys(("until", "before", "enddate", "endtime"), "end"),
    "startdate": "start",
}
"""Other programs' names for the keys, without dashes and underscores."""


def answer_batch(file: str, count: int, encoding: str | None = None, **options: Any) -> None:
    """Prints the fires for each JSON line in a file. `-` is stdin. Raises UsageError for an option that is invalid."""
    if other := sorted(options.keys() - {*OPTIONS, "store"}):
        raise UsageError(f"--{other[0].replace('_', '-')} does not work with --batch: give one expression instead")
    # Only a line can complete a calendar's options, such as --roll for the calendars that the lines name.
    _fires({"expr": "@daily", "count": 1, **{name: options[name] for name in options.keys() - set(CALENDAR)}})
    empty = True
    for number, line in enumerate(text_files.lines(file, encoding, strict=False), 1):
        if line.strip():
            empty = False
            found = answer(line.encode(errors="replace").decode(), count, **options)
            if "error" in found:
                found = {"error": text_files.undecoded(line, encoding) or found["error"], "line": number}
            output.emit(found)
            if file == "-":  # a program may wait for this answer before it writes the next line
                sys.stdout.flush()
    if empty:
        output.complain(f"--batch: {text_files.shown(file)} has no lines")


def answer(line: str, count: int, **options: Any) -> dict[str, Any]:
    """Returns the answer to a line: `{"fires": [...]}` or `{"error": "..."}`."""
    try:
        return {"fires": _fires({"count": count, **options, **_row(line.strip())})}
    except (RotaError, ValueError) as error:
        return {"error": str(error)}


def _row(line: str) -> dict[str, Any]:
    """Returns the values of a line that are not empty. Keys that resemble no known one are the user's labels."""
    remedy = """write one JSON object on each line, such as {"expr": "0 9 * * *"}"""
    try:
        pairs = json.loads(line, object_pairs_hook=tuple)
    except (ValueError, RecursionError) as error:
        raise UsageError(f"{quoted(line)} is not JSON ({getattr(error, 'msg', 'too deep')}): {remedy}") from None
    row = {}
    for written, value in pairs if isinstance(pairs, tuple) else ():
        key = re.sub("[- ]", "_", written.strip().lower())
        if key in row:
            raise UsageError(f"the field {key!r} occurs twice: remove one")
        if key in _KEYS:
            row[key] = value
        else:
            _check_unlike(written, key.replace("_", ""))
    if not row.get("expr"):
        raise UsageError(f"no expr in {quoted(line, 200)}: {remedy}")
    return {key: value for key, value in row.items() if value not in (None, "")}


def _check_unlike(written: str, key: str) -> None:
    """Rejects a key that looks like a misspelling of a known key. Ignoring it would give wrong fires."""
    near = get_close_matches(key, [*_KEYS, *_MEANT], 1, 0.8)
    if near or "zone" in key or "tz" in key:
        meant = _MEANT.get(near[0], near[0]) if near else "tz"
        raise UsageError(f"the field {quoted(written)} is unknown: did you mean {meant!r}?")


def _fires(row: dict[str, Any]) -> list[str]:
    count, after, store = row.pop("count"), row.pop("after", None), row.pop("store", None)
    if isinstance(count, str) and count.strip().isdecimal():
        count = int(count)
    schedule = _with_calendar(Schedule(cron=row.pop("expr"), **row), store)
    begin = None if after is None else instant_in(after, "after", schedule.tz)
    return [*map(_second, schedule.next_ticks(count, after=begin))]
