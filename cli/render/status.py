"""Formats the status for `rota status` and `rota top`.

The lines fit into 80 columns, and use up to WIDTH if there is room.
"""

from collections.abc import Iterable, Mapping
from datetime import datetime

from rich.text import Text
from rota.cli.render.output import closed_text, cut, duration, when, wrapped
from rota.sched.base.ids import PARTITIONS, short
from rota.sched.client.explain.reasons import why_paused
from rota.sched.model import order
from rota.sched.model.limits import ALL_QUEUES, key_text
from rota.sched.model.on_late import late_text
from rota.sched.model.order import behind_text, stuck_text
from rota.sched.model.overdue import overdue_text
from rota.sched.store.common import late_lists
from rota.sched.store.common.overdue import LISTED
lazy from rota.sched.store.status import StatusView

ALWAYS = ("succeeded", "dead", "cancelled")
"""The outcomes that are shown even if their count is 0."""
SHOWN = 3
"""The most overdue schedules that are shown, and the most order keys whose first job keeps the later ones waiting."""
CLOSED = 10
"""The most closed limits that are shown."""
WIDTH = 98
"""The largest width that is used."""
LEAST = 71
"""The width that the table of nodes needs. A narrower terminal wraps or cuts the lines."""
LEGEND = """
lag      the median and 99th percentile of the wait for a scheduler (schedule),
         of the wait for a worker (queue), and of the duration of attempts (run)
SHARE    the part of all jobs that a scheduler is responsible for
TODAY    the runs that a process has ended since midnight UTC
BACKLOG  the due jobs that wait for a worker, and the held runs
FULL AT  the number of waiting runs at which further jobs stay in the store"""
"""Explains the figures whose names do not. `rota top` has no room for it."""


class Rates:
    """Computes the ended attempts per second of each node, from the counters in its last two heartbeats."""

    def __init__(self) -> None:
        self._beats: dict[int, tuple[float, Mapping[str, int]]] = {}
        self._rates: dict[int, dict[str, float]] = {}

    def add(self, view: StatusView) -> None:
        now = datetime.fromisoformat(view.now).timestamp()
        before, self._beats = self._beats, {m["id"]: (now - m["beat_s"], m["ended"]) for m in view.members}
        self._rates = {node: self._rates.get(node, {}) for node in self._beats}
        for node in self._beats.keys() & before.keys():
            (began, first), (at, last) = before[node], self._beats[node]
            if at - began < 0.2:
                self._beats[node] = before[node]  # still the same heartbeat
            elif any(last.get(kind, 0) < n for kind, n in first.items()):
                self._rates[node] = {}  # the counters were reset, because a new day has begun
            else:
                self._rates[node] = {kind: (n - first.get(kind, 0)) / (at - began) for kind, n in last.items()}

    def of(self, node: int) -> dict[str, float]:
        """Returns the rates of a node. They are empty until it has sent two heartbeats."""
        return self._rates.get(node, {})

    def total(self) -> dict[str, float]:
        kinds = {kind for rates in self._rates.values() for kind in rates}
        return {kind: sum(rates.get(kind, 0.0) for rates in self._rates.values()) for kind in kinds}


def picture(view: StatusView, rates: Rates | None = None, width: int = WIDTH, height: int | None = None) -> list[Text]:
    """Returns the lines of the status.

    height: the number of lines that fit. It shortens the lists, and only the first two problems are explained.
    """
    why = [f"  {name}: {'; '.join(view.problem(name))}" for name in view.degraded]
    if height:
        why = [line for each in why[:2] for line in wrapped(each, min(width, WIDTH) - 2)]
    width = max(LEAST, min(width, WIDTH))
    top = [_head(view), *(Text(line, "red") for line in why), *_totals(view, rates), *_troubles(view, width)]
    nodes, queues = _nodes(view, rates, width), [*_queues(view, width), *_limits(view, width)]
    if height:
        room = max(4, height - len(top) - 2)
        share = max(room // 2, room - len(queues))
        nodes = _first_lines(nodes, share, "processes")
        queues = _first_lines(queues, room - len(nodes), "queues")
    return [*top, Text(), *nodes, Text(), *queues]


def _head(view: StatusView) -> Text:
    state = Text(view.standstill, "bold yellow") if view.standstill else Text("healthy", "green")
    if view.overdue:
        state = Text("schedules are overdue", "bold red")
    if view.any_late:
        state = Text("runs are late", "bold red")
    if view.degraded:
        state = Text("degraded: " + ", ".join(view.degraded), "bold red")
    owned = f"schedulers cover {view.partitions['owned'] / PARTITIONS:.0%} of jobs"
    return Text.assemble(f"{when(view.now)} UTC   ", state, f"   {owned}")


def scheduled(view: StatusView) -> int:
    """The scheduled jobs without the waiting ones, which the screens count separately. Both numbers can be estimates."""
    return max(view.jobs["scheduled"] - view.jobs_waiting, 0)


def _totals(view: StatusView, rates: Rates | None) -> Iterable[Text]:
    def about(name: str, n: int) -> str:
        return f"~{n}" if name in view.estimated else str(n)

    jobs = {"scheduled": scheduled(view), "due": view.jobs["due"], "paused": view.jobs["paused"]}
    waiting = {"waiting": about("jobs_waiting", view.jobs_waiting)} if view.jobs_waiting else {}
    yield _line("jobs", {name: about(f"jobs.{name}", n) for name, n in jobs.items()} | waiting)
    parked = {"parked": view.parked} if view.parked else {}
    runs = {state: about(f"runs.{state}", n) for state, n in view.runs.items()}
    yield _line("runs", {**runs, "dead": about("dead", view.dead), **parked})
    rare = {"superseded": sum(view.superseded.values()), "republished": sum(view.republished.values())}
    ended = {name: n for name, n in {**view.ended, **rare}.items() if n or name in ALWAYS}
    yield _line("today", {**ended, "retries": view.returned.get("retry", 0)})
    if rates:
        total = rates.total()
        names = {"succeeded": "succeeded", "dead": "dead", "retries": "retry"}
        yield _line("rate", {name: f"{total.get(kind, 0.0):.1f}/s" for name, kind in names.items()})
    lag = view.lag
    yield _line("oldest", {"due": duration(lag["oldest_due_s"]), "running": duration(lag["oldest_running_s"])})
    lags = {name: lag[name] for name in ("schedule", "queue", "run")}
    yield _line("lag", {name: f"{duration(each['p50'])}, p99 {duration(each['p99'])}" for name, each in lags.items()})


def _line(title: str, figures: Mapping[str, object]) -> Text:
    return Text.assemble((f"{title:8}", "bold"), "   ".join(f"{name} {value}" for name, value in figures.items()))


def _troubles(view: StatusView, width: int) -> Iterable[Text]:
    """Yields the first late runs, overdue schedules and stuck order keys, the last death, and the oldest day of history that should have been deleted."""
    for each in view.late[:SHOWN]:
        text = f"late    {short(each['job_id'])}   {each['handler']} on {each['queue']} {late_text(each)}"
        yield Text(cut(text, width), "yellow" if each["ended"] else "red")
    if (more := len(view.late) - SHOWN) > 0:
        plus = "+" * (len(view.late) == late_lists.LISTED)
        yield Text(f"        and {more}{plus} more late runs: see `rota status --json`", "yellow")
    for each in view.overdue[:SHOWN]:
        paused = " (paused)" if each["paused"] else ""
        yield Text(cut(f"overdue {each['name'] or short(each['job_id'])}{paused}: {overdue_text(each)}", width), "red")
    if (more := len(view.overdue) - SHOWN) > 0:
        yield Text(f"        and {more}{'+' if len(view.overdue) == LISTED else ''} more: see `rota jobs`", "red")
    for each in sorted(view.stuck_keys, key=lambda each: each["why"] != "dead")[:SHOWN]:
        text = f" for {duration(each['stuck_s'])}: {behind_text(each['behind'])}"
        color = "red" if each["why"] == "dead" else "yellow"
        yield Text(f"stuck   {cut(each['order_key'], width - 8 - len(text))}{text}", color)
        yield Text(f"        job {short(each['job_id'])} {stuck_text(each)}", color)
    if (more := max(len(view.stuck_keys), view.blocked_keys["count"]) - SHOWN) > 0:
        plus = "+" * (len(view.stuck_keys) == order.LISTED)
        yield Text(f"        and {more}{plus} more order keys: see `rota status --json`", "yellow")
    if death := view.last_death:
        reason = " ".join(death["reason"].split())
        text = f"{duration(death['age_s'])} ago   {short(death['job_id'])}   {death['handler']} on {death['queue']}: {reason}"
        yield Text.assemble(("died    ", "bold"), (cut(text, width - 8), "red" if death["age_s"] < 3600 else ""))
    for day in view.history.get("late", [])[:1]:
        why = day["why"] or "see rota doctor"
        yield Text(cut(f"late    {day['day']} since {day['since'][:16]}: {why}", width), "red")


def _nodes(view: StatusView, rates: Rates | None, width: int) -> list[Text]:
    host = width - 67
    form = f"{{:>6}} {{:9}} {{:{host}}} {{:>7}} {{:>5}} {{:>7}} {{:>8}} {{:>7}} {{:>10}}"
    lines = [Text(form.format("ID", "KIND", "HOST", "PID", "SHARE", "RUNNING", "TODAY", "RATE", "HEARTBEAT"), "bold")]
    for m in view.members:
        silent = m["state"] == "silent"
        done = sum(m["ended"].get(kind, 0) for kind in ALWAYS)
        rate = rates.of(m["id"]) if rates else {}
        speed = "silent" if silent else f"{sum(rate.get(kind, 0.0) for kind in ALWAYS):.0f}/s" if rate else "-"
        share = f"{m['partitions'] / PARTITIONS:.0%}" if m["kind"] == "scheduler" else "-"
        process = (m["id"], m["kind"], cut(m["host"], host), m["pid"], share, m["running"])
        lines.append(Text(form.format(*process, done, speed, f"{duration(m['beat_s'])} ago"), "red" if silent else ""))
    return lines


def _queues(view: StatusView, width: int) -> list[Text]:
    name = width - 40
    form = f"{{:{name}}} {{:>9}} {{:>9}} {{:>9}} {{:>9}}"
    lines = [Text(form.format("QUEUE", "BACKLOG", "WORKERS", "FULL AT", "DEAD"), "bold")]
    for q in view.queues:
        more = "+" if f"queues.{q['name']}.dead" in view.estimated else ""
        about = "~" if f"queues.{q['name']}.backlog" in view.estimated else ""
        consumers = "?" if q["consumers"] is None else q["consumers"]
        cells = (cut(q["name"], name), f"{about}{q['backlog']}", consumers, q["cap"], f"{q['dead']}{more}")
        lines.append(Text(form.format(*cells), "yellow" if q["paused"] or q["capped"] else ""))
        if q["paused"]:
            lines.append(Text(cut(f"  paused by {q['paused_by']}{why_paused(q)}", width), "yellow"))
        elif q["capped"]:
            lines.append(Text("  full: jobs wait in the store until the workers catch up", "yellow"))
    return lines


def _limits(view: StatusView, width: int) -> list[Text]:
    """Lists the limits that keep runs waiting, or are paused. Of the closed ones, it lists those that hold most runs."""
    name = width - 40
    form = f"{{:{name}}} {{:>9}} {{:>9}} {{:>19}}"
    lines = [Text(), Text(form.format("LIMIT", "ACTIVE", "HELD", "OLDEST SINCE"), "bold")]
    closed = sorted((each for each in view.limits if each.get("closed")), key=lambda each: -each["held"])
    others = [each for each in view.limits if not each.get("closed")]
    for limit in (*others, *closed[:CLOSED]):
        if limit["held"] or limit["paused"] or limit["paused_keys"] or limit.get("closed"):
            cells = (cut(limit["name"], name), limit["active"], limit["held"], when(limit["since"]) or "-")
            lines.append(Text(form.format(*cells), "yellow" if limit["paused"] else ""))
        if limit["name"] == ALL_QUEUES:
            until = f"{when(limit['paused_until'])} UTC" if limit["paused_until"] else "`rota resume --all`"
            lines.append(Text(cut(f"  until {until}: {limit['rules']}", width), "yellow"))
        if limit.get("closed"):
            lines.append(Text(cut(f"  {closed_text(limit)}", width), "yellow"))
        if limit["paused"]:
            lines.append(Text(cut(f"  paused by {limit['paused_by']}{why_paused(limit)}", width), "yellow"))
        if keys := [key_text(each["key"]) for each in limit["paused_keys"]]:
            lines.append(Text(cut(f"  paused limit keys ({len(keys)}): {', '.join(keys[:width])}", width), "yellow"))
    if closed[CLOSED:]:
        lines.append(Text(f"  and {len(closed) - CLOSED} more closed limits: see `rota limits list`", "yellow"))
    return lines if len(lines) > 2 else []


def _first_lines(lines: list[Text], room: int, what: str) -> list[Text]:
    if len(lines) <= room:
        return lines
    return [*lines[: room - 1], Text(f"  and {len(lines) - room + 1} more {what}", "dim")]
