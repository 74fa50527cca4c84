"""`rota import crontab` turns each line of a crontab into a named schedule for the handler `rota_command`."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any

from rota.cli.commands.crontab_lines import Entry, Remark, read_crontab
from rota.cli.render import output
from rota.sched.base.errors import NotFound, Refused, UsageError
from rota.sched.base.ids import check_name
from rota.sched.model.job import Call
from rota.sched.model.names import find_handler
from rota.sched.timing.advice import advice
from rota.sched.timing.zones import zone

if TYPE_CHECKING:
    from collections.abc import Mapping

    from rota.sched.client.client import Client
    from rota.sched.model.names import HandlerRow


def import_crontab(
    text: str, client: Client | None, *, prefix: str, handler: str, queue: str | None, **how: Any
) -> bool:
    """Creates a schedule for each line, and prints the results. Without a client, it only prints them.

    Returns False if a line was rejected.
    """
    check_name(prefix, "--prefix")
    zone(how.get("tz") or "UTC")
    target = _handler(client, handler) if client else None
    names: Counter[str] = Counter()
    commands: dict[str, Entry] = {}
    good = True
    for each in read_crontab(text, **how):
        if isinstance(each, Remark):
            row = {"line": each.line, "error" if each.refused else "note": each.why, "text": each.text}
        else:
            name = f"{prefix}-{each.digest()}"
            names[name] += 1  # a line that occurs twice makes two schedules
            name = f"{name}-{names[name]}" if names[name] > 1 else name
            commands[name] = each
            row = _import(client, target, queue, each, name)
        _print(row)
        good = good and "error" not in row
    if client and target:
        _name_leftovers(client, target, prefix, commands)
    if good and not names:
        output.complain("the crontab has no line with a schedule")
    return good


def _name_leftovers(client: Client, handler: HandlerRow, prefix: str, imported: Mapping[str, Entry]) -> None:
    """Names the schedules from other imports that run the command of a line. Any change of a line, its zone or a variable leaves one."""
    lines = {entry.command: entry.line for entry in imported.values()}
    for row in client.schedules(handler=handler.name):
        name, line = row["name"] or "", lines.get(str(row["args"].get("command")))
        if line and name.startswith(f"{prefix}-") and name not in imported:
            output.complain(
                f"line {line}: schedule {name} from another import runs this command, too. If this line replaces it: rota cancel {name}"
            )


def _handler(client: Client, name: str) -> HandlerRow:
    try:
        return find_handler(name, client.run(client.store.handlers()))
    except NotFound as error:
        remedy = "to add this handler, put app.handler(rota_command) into your app (see rota.commands)"
        raise NotFound(f"{error}; {remedy}") from None


def _import(
    client: Client | None, handler: HandlerRow | None, queue: str | None, entry: Entry, name: str
) -> dict[str, Any]:
    """Submits the schedule of a line, if there is a client. Returns what `--json` reports."""
    job_id, done = None, "would be imported"
    if client and handler:
        call = Call(handler.name, entry.args(), queue or handler.queue)
        try:
            ref = client.submit(call, entry.schedule, name=name, queue=queue, retry={"attempts": 1})
        except (Refused, UsageError) as error:
            return {"line": entry.line, "error": str(error)}
        job_id, done = ref.id, "there already" if ref.duplicate else "imported"
    row = {"line": entry.line, "done": done, "name": name, "job_id": job_id}
    schedule = {
        "cron": entry.schedule.cron,
        "tz": entry.schedule.tz,
        "advice": [*entry.advice, *advice(entry.schedule)],
    }
    return {**row, **schedule, "command": entry.command, "user": entry.user}


def _print(row: dict[str, Any]) -> None:
    where = f"line {row['line']}: "
    if "error" in row:
        output.report(row, f"{where}rejected: {row['error']}", write=output.complain)
    elif "note" in row:
        output.report(row, where + row["note"])
    else:
        done = f"{row['done']} as {row['name']}: {row['cron']} {row['tz']}, {row['command']}"
        output.report(row, *(where + line for line in [done, *row["advice"]]))
