"""`rota apply` brings the stored schedules in line with the code of an app."""

import sys
from collections.abc import Iterator

import typer
from rota.cli import common
from rota.cli.commands.submit import advise
from rota.cli.common import command
from rota.cli.options import DRY_RUN, STORE, argument, flag
lazy from rota.cli.render import output, rows
lazy from rota.sched.apps.load_app import load_app
lazy from rota.sched.client.apply import Applied

MARKS = {"added": "+", "changed": "~", "removed": "-", "ended": "-"}
NOTES = {"ended": ": ended, because its `end` has passed or it has reached its `max_runs`"}


@command(
    "rota apply billing:app --dry-run",
    "rota apply billing:app --yes",
    options={
        "app": argument("MODULE:app", "The app. Default: ROTA_APP."),
        **STORE,
        **DRY_RUN,
        "prune": flag("--prune", "Remove schedules even if the app declares none at all."),
        "yes": flag("--yes", "Do not ask for confirmation."),
    },
)
def apply(store: str | None, app: str | None, *, dry_run: bool, prune: bool, yes: bool) -> None:
    """Store the schedules that an app declares with `app.schedule`, and remove those that it no longer declares.

    Workers do this by themselves. Use this command to preview a deploy, and to take over the `beat_schedule` of a Celery app.
    It prints what differs from the store, and asks before it changes anything if you run it in a terminal without --json. It never
    touches schedules of other apps, or those that people have submitted. You can run it on several hosts at
    once. It changes all schedules or none, never undoes a pause, and does not restart a schedule that has reached its `end` or
    `max_runs`. It does store a cancelled schedule again. It first stores the calendars of `app.calendar`, and never removes one.
    """
    loaded = load_app(common.settings("store", "app", store=store, app=app).app)
    with common.client(store) as client:
        ask = sys.stdin.isatty() and not (yes or dry_run or output.scripted.get())
        found = client.apply(loaded, prune=prune or None, dry_run=dry_run or ask)
        for each in found:
            output.report(each._asdict(), *_lines(each))
            if "cron" in each.after and (declared := loaded.schedules.get(each.name)):
                advise(declared.when, f"{each.name}: ")
        if not found:
            output.say(f"the schedules of app {loaded.name} are up to date")
        elif ask and typer.confirm("Apply?", err=True):
            client.apply(loaded, prune=prune or None)


def _lines(each: Applied) -> Iterator[str]:
    more = NOTES.get(each.what, f": {each.what}")
    yield f"{MARKS[each.what]} {each.name}{more}"
    for name, value in each.after.items():
        before, text = _brief(name, each.before.get(name)), _brief(name, value)
        if each.what != "added":
            text = f"{before} -> {text}" if before != text else f"{text} (changed in a part that only --json shows)"
        yield f"    {name}: {text}"
    if each.next_ticks:
        yield f"    next ticks: {', '.join(each.next_ticks)}"


def _brief(name: str, value: object) -> str:
    if value is None:
        return "default"
    return rows.arguments({"args": value}, 100) if name == "args" else output.brief(value, 100)
