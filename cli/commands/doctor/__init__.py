"""`rota doctor` checks the store, the nodes, and the clocks and time zone rules of their hosts.

`broker.py` checks the broker.
"""

import asyncio
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from datetime import UTC, datetime
from types import UnionType
from typing import Annotated, Any, Literal

import typer
from rota.cli import common
from rota.cli.common import command
from rota.cli.options import BROKER, STORE, flag
from rota.sched.base.durations import count_text, offset_text, rough_text
from rota.sched.base.errors import RotaError, UsageError
from rota.sched.base.ids import NAME
lazy from rota.cli.commands.doctor.broker import check_broker
lazy from rota.cli.render import output
lazy from rota.sched.apps.load_app import call_adapter
lazy from rota.sched.base.version import __version__
lazy from rota.sched.broker.choice import STORE as STORE_BROKER
lazy from rota.sched.client.explain.reasons import why_paused
lazy from rota.sched.node.heartbeat import clock_offset
lazy from rota.sched.node.settings import Settings
lazy from rota.sched.store import open_store
lazy from rota.sched.store.common.doctor import READ_ONLY
lazy from rota.sched.store.status import StatusView
lazy from rota.sched.store.views import Check, Row
lazy from rota.sched.timing.zones import zone_source

_SYMPTOMS = (
    "silent",
    "no_scheduler",
    "no_worker",
    "no_consumers",
    "consumers",
    "lease",
    "stalled",
    "unsettled",
    "overdue",
)


@command(
    "rota doctor                 # store, broker, topology, clocks, versions, numbers",
    "rota doctor --json | jq 'select(.state != \"ok\")'",
    "rota doctor --fix-fence     # after the store was restored from a backup, with all schedulers and workers stopped",
    "rota doctor --take-broker   # after the database was dropped and created again",
    "rota doctor proj.celery:app # what will differ when Rota runs this Celery app",
    options={
        **STORE,
        **BROKER,
        "fix_fence": flag(
            "--fix-fence", "After a restore, advance dispatch numbers and fences far past the highest known one."
        ),
        "take_broker": flag("--take-broker", "Take over the vhost from a store that no longer exists."),
    },
)
def doctor(
    app: Annotated[
        str | None, typer.Argument(metavar="[APP]", help="A Celery app to check instead, as MODULE:ATTRIBUTE.")
    ] = None,
    *,
    fix_fence: bool,
    take_broker: bool,
    **options: Any,
) -> None:
    """Check the store, the broker, and all schedulers and workers.

    If a check fails, this prints what to do, and exits with code 1. It changes nothing unless you give --fix-fence or
    --take-broker. But like a scheduler or worker, it declares missing exchanges and queues.

    With a Celery app, it needs no server. It lists the settings, tasks and schedules that Rota refuses or treats differently.
    """
    if app is None:
        checks = examine(common.settings("store", **options), fix_fence=fix_fence, take_broker=take_broker)
    elif fix_fence or take_broker:
        raise UsageError(
            "--fix-fence and --take-broker repair the store and the broker, not a Celery app: leave out the app"
        )
    else:
        checks = call_adapter(app, "checkup", "examine")
    for check in checks:
        remedy = [f"{'':8} -> {check.remedy}"] if check.remedy else []
        name = "processes" if check.name == "members" else check.name  # scripts know it by the older name
        output.report(check.to_json(), f"{check.state:8} {name}: {check.text}", *remedy)
    raise typer.Exit(any(check.state == "failed" for check in checks))


def examine(settings: Settings, *, fix_fence: bool = False, take_broker: bool = False) -> list[Check]:
    """Runs all checks for which the servers can be reached.

    fix_fence: after a restore from a backup, make the store's numbers for messages (dispatch numbers) and for attempts
        (fences) continue above all known ones. Otherwise an old message or attempt could pass for a current one.
    take_broker: transfer the broker's vhost to this store.
    """
    store = open_store(settings.store, settings.store_direct)
    identity, in_use, queues, nodes = None, None, [], []
    figures: Sequence[Mapping[str, Any]] = ()
    unneeded: list[str] = []
    zone_check = zones([], datetime.now(UTC).year)
    with closing(store.connection("doctor")) as connection:
        try:
            identity = connection.run(store.identity())
            figures = connection.run(store.figures())
            before = time.time()  # after the first queries, because connecting takes a while
            status = connection.run(store.status())
        except RotaError:
            pass  # the store's own checkup below reports the reason
        else:
            queues = [row["name"] for row in status.queues if NAME.fullmatch(row["name"])]
            unneeded = [row["name"] for row in status.queues if row["ready"] == 0]
            in_use = status.broker if any(each["state"] == "live" for each in status.members) else None
            now = datetime.fromisoformat(status.now)
            offset = clock_offset(now.timestamp(), before, time.time())
            zone_check = zones(status.members, now.year)
            nodes = [clocks(status.members, offset), *_nodes(status)]
        broker, highest = asyncio.run(
            check_broker(
                settings, identity, queues, take=take_broker, in_use=in_use, figures=figures, unneeded=unneeded
            )
        )
        try:
            own = connection.run(store.checkup(highest, renumber=fix_fence))
        except RotaError as error:
            own, blocked = [Check("store", "failed", str(error), "see the message")], True
        else:
            blocked = any(check.figures == READ_ONLY for check in own)
            own += filter(None, [store.check_direct()])
    if blocked:  # an unusable store causes these symptoms, so report only the store
        nodes = [check for check in nodes if check.name not in _SYMPTOMS]
        broker = [] if settings.broker == STORE_BROKER else [check for check in broker if check.name not in _SYMPTOMS]
    return [zone_check, *own, *nodes, *broker]


def _nodes(status: StatusView) -> Iterator[Check]:
    """Checks versions, missing heartbeats, paused queues and jobs, overdue schedules, and reported problems."""
    versions = {m["version"] for m in status.members}
    kinds = [m["kind"] for m in status.members if m["state"] == "live"]
    running = ", ".join(count_text(kinds.count(kind), kind) for kind in ("scheduler", "worker"))
    text = f"{running}, version {', '.join(sorted(versions)) or '-'}"
    remedy = f"this is version {__version__}: update the processes that run another one"
    yield Check("members", "ok" if versions <= {__version__} else "warning", text, remedy)
    for m in status.members:
        if m["state"] == "silent":
            text = f"{m['kind']} {m['id']} on {m['host']} (pid {m['pid']}) sent its last heartbeat {rough_text(m['beat_s'])} ago"
            remedy = "check whether its process is running, and start another if it is not"
            yield Check("silent", "warning", text, remedy)
    for queue in status.queues:
        if queue["paused"]:
            text = (
                f"queue {queue['name']} is paused by {queue['paused_by']} since {queue['paused_at']}{why_paused(queue)}"
            )
            yield Check("paused", "warning", text, f"`rota resume --queue {queue['name']}` ends the pause")
        if not NAME.fullmatch(queue["name"]):
            text = f"the name of queue {queue['name']!r:.100} is invalid, so its jobs do not run"
            yield Check("queues", "failed", text, "move its jobs to another queue, and delete its row in rota.queue")
    if status.jobs["paused"]:
        text = count_text(status.jobs["paused"], "job is paused", "jobs are paused")
        yield Check("paused jobs", "warning", text, "`rota jobs --state paused` lists them with the reasons")
    if status.overdue:
        names = ", ".join(each["name"] or each["job_id"] for each in status.overdue[:5])
        more = ", ..." if len(status.overdue) > 5 else ""
        text = f"{count_text(len(status.overdue), 'schedule is', 'schedules are')} overdue: {names}{more}"
        yield Check("overdue", "warning", text, "`rota explain NAME` says why")
    for problem in status.degraded:
        # Other checks report these in detail.
        if problem not in {"parked", "history_late", "handler_clash", "read_only"}:
            yield Check(problem, "failed", *status.problem(problem))


# Hosts.

STALE_YEARS = 2
"""Zone rules count as old at this age in years. IANA publishes several releases a year, so such rules have missed changes."""
CLOCK_SECONDS = 2.0
"""A clock may differ by this much from the store's."""
_NAMED = 5


def zones(nodes: Sequence[Row], year: int) -> Check:
    """Warns of zone rules that are old, or older than those of another host (docs/explanation/time.md)."""
    source = zone_source()
    releases = {"this host": source.iana, **_reported(nodes, "zones", str)}
    newest = max(releases.values())
    oldest_year = f"{year - STALE_YEARS + 1:04}"
    old = [f"{who} has {release}" for who, release in releases.items() if release < max(newest, oldest_year)]
    text = f"IANA {source.iana}, from the package {source.package} {source.version}"
    if old:
        text += f"; rules are older than {max(newest, oldest_year)}, so schedules can fire an hour off: {_some(old)}"
    remedy = "upgrade the package tzdata in Rota's environment there, and restart its schedulers and workers"
    return Check("zones", "warning" if old else "ok", text + _unknown(nodes, "zones"), remedy, releases)


def clocks(nodes: Sequence[Row], own: float) -> Check:
    """Warns of clocks that differ from the store's. `own` is the difference on this host, in seconds."""
    offsets = _reported(nodes, "clock_s", int | float)
    wrong = [f"{who} by {offset_text(off)}" for who, off in offsets.items() if abs(off) > CLOCK_SECONDS]
    text = f"this host's clock differs by {offset_text(own)} from the store's, which schedules follow"
    if wrong:
        text += f"; clocks of schedulers or workers differ: {_some(wrong)}"
    remedy = "synchronize the clocks of these hosts and the store's host with NTP"
    state: Literal["ok", "warning"] = "warning" if wrong or abs(own) > CLOCK_SECONDS else "ok"
    return Check("clock", state, text + _unknown(nodes, "clock_s"), remedy, {"this host": own, **offsets})


def _reported(nodes: Sequence[Row], figure: str, kind: type | UnionType) -> Row:
    return {f"{m['kind']} {m['id']} on {m['host']}": m[figure] for m in nodes if isinstance(m.get(figure), kind)}


def _unknown(nodes: Sequence[Row], figure: str) -> str:
    """Says how many nodes have not reported a figure. Nodes that have just started report none."""
    silent = sum(node.get(figure) is None for node in nodes)
    return f"; not reported by {count_text(silent, 'process', 'processes')}" if silent else ""


def _some(findings: Sequence[str]) -> str:
    more = f", and {len(findings) - _NAMED} more" if len(findings) > _NAMED else ""
    return ", ".join(findings[:_NAMED]) + more
