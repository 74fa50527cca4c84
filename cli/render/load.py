"""`rota load` prints how many runs the stored schedules will start in the coming days, and the busiest minutes."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta

from rota.cli.render import output
from rota.sched.base.durations import count_text, duration_text
from rota.sched.base.errors import UsageError
from rota.sched.store.common.calendars import read_calendars
from rota.sched.store.transaction import Queries, transaction
from rota.sched.timing.calendars import Calendar, is_code, unknown
from rota.sched.timing.forecast import MINUTES, Load, Planned, load
from rota.sched.timing.schedule import Schedule
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.views import Row

type Calendars = Mapping[str, Calendar]


@transaction(reads=True)
def calendars_of(store: Store, rows: Iterable[Row]) -> Queries[Calendars]:
    """Reads the stored calendars that the schedules in these rows name."""
    names = (row["schedule"].get("calendar") for row in rows if isinstance(row["schedule"], dict))
    return (yield from read_calendars(store, {name for name in names if isinstance(name, str) and not is_code(name)}))


def show_load(rows: Iterable[Row], calendars: Calendars, jitter: float, days: int = 1, *, cut: bool = False) -> None:
    """Prints the load of the coming days.

    jitter: the jitter to try for all schedules, in seconds.
    cut: whether there are more schedules than `rows`.
    """
    broken: list[str] = []
    value = forecast(planned_of(rows, calendars, broken), jitter, days)
    for line in broken:
        output.complain(line)
    about = "about " if value["sampled"] else ""
    output.report(
        {**value, "cut": cut},
        f"{count_text(value['schedules'], 'schedule')}, {about}{count_text(value['fires'], 'fire')} "
        f"in the {'24 hours' if days == 1 else f'{days} days'} from {value['from']}; "
        f"the busiest minute has {value['peak']}, or {value['peak_with_jitter']} with a jitter of {duration_text(jitter)}",
    )
    if cut:
        output.say("there are more schedules: give a higher --limit, or leave it out")
    output.table(["FROM (UTC)", "FIRES", "BUSIEST MINUTE", ""], _bars(value), "no fires")
    cells = [[*list(spike.values())[:3], causes(spike)] for spike in value["spikes"]]
    output.table(["SPIKE (UTC)", "FIRES", "WITH JITTER", "MAIN CAUSES"], cells, "no spikes")


def forecast(planned: Sequence[Planned], jitter: float, days: int = 1) -> Row:
    """The load of the days that begin with the next minute, ready for JSON."""
    start = datetime.now(UTC).replace(second=0, microsecond=0) + timedelta(minutes=1)
    found = load(planned, start, jitter, days)
    highest = sorted((n for n, fires in enumerate(found.due) if fires), key=lambda n: -found.due[n])[:5]
    spikes = [_spike(found, minute) for minute in highest]
    return {
        "schedules": len(planned),
        "jitter_s": jitter,
        "from": _at(found, 0),
        "days": days,
        "fires": sum(found.due),
        "sampled": found.sampled,
        "peak": max(found.due),
        "peak_with_jitter": max(found.spread),
        "spikes": spikes,
        "per_minute": found.due,
        "per_minute_with_jitter": found.spread,
    }


def planned_of(rows: Iterable[Row], calendars: Calendars, broken: list[str]) -> list[Planned]:
    """Returns the schedules that are not paused. Adds the errors of invalid ones to `broken`."""
    planned, parsed = [], dict[str, Schedule]()  # many jobs share a timing, which is parsed only once
    for row in rows:
        if row["paused"] or row["queue_paused"]:
            continue
        try:
            if (key := repr((row["schedule"], row["runs_left"]))) not in parsed:
                parsed[key] = _schedule(row, calendars)
        except UsageError as error:
            broken.append(f"job {row['id']}: {error}")
        else:
            planned.append(Planned(row["id"], parsed[key], datetime.fromisoformat(row["scheduled_for"])))
    return planned


def _schedule(row: Row, calendars: Calendars) -> Schedule:
    schedule = replace(Schedule.from_json(row["schedule"]), max_runs=row["runs_left"])
    if (name := schedule.own_calendar) is None:
        return schedule
    if name not in calendars:
        raise unknown(name, ())
    return schedule.using(calendars[name])


def _spike(found: Load, minute: int) -> Row:
    causes = [{"schedule": text, "fires": fires} for text, fires in found.causes[minute].most_common(3)]
    fires, spread = found.due[minute], found.spread[minute]
    return {"at": _at(found, minute), "fires": fires, "fires_with_jitter": spread, "schedules": causes}


def causes(spike: Row) -> str:
    return ", ".join(f"{cause['fires']} of {cause['schedule']}" for cause in spike["schedules"])


def _at(found: Load, minute: int) -> str:
    return (found.start + timedelta(minutes=minute)).strftime("%Y-%m-%dT%H:%M:00Z")


def _bars(value: Row) -> Iterator[tuple[object, ...]]:
    """Yields a row for each hour of one day, or for each of several days."""
    length, form = (60, "%H:%M") if value["days"] == 1 else (MINUTES, "%a %Y-%m-%d %H:%M")
    due, start = value["per_minute"], datetime.fromisoformat(value["from"])
    for begin in range(0, len(due), length):
        fires = due[begin : begin + length]
        bar = "#" * round(max(fires) / (value["peak"] or 1) * 40)
        yield f"{start + timedelta(minutes=begin):{form}}", sum(fires), max(fires), bar
