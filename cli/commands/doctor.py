"""`rota doctor` prints the results of the checks in `doctor_checks.py`."""

from __future__ import annotations

from typing import Any

import typer
from rota.cli import common
from rota.cli.common import command
from rota.cli.options import BROKER, STORE, flag
from rota.cli.render import output


@command(
    "rota doctor                 # store, broker, topology, clocks, versions, numbers",
    "rota doctor --json | jq 'select(.state != \"ok\")'",
    "rota doctor --fix-fence     # after the store was restored from a backup, with all members stopped",
    "rota doctor --take-broker   # after the database was dropped and created again",
    options={
        **STORE,
        **BROKER,
        "fix_fence": flag(
            "--fix-fence", "Continue dispatch numbers and fences above all numbers that were used before."
        ),
        "take_broker": flag("--take-broker", "Take over the vhost from a store that no longer exists."),
    },
)
def doctor(*, fix_fence: bool, take_broker: bool, **links: Any) -> None:
    """Check the store, the broker and all members.

    If a check fails, this prints what to do, and exits with code 1. It changes nothing unless you give --fix-fence or
    --take-broker. But like every member, it declares missing exchanges and queues.
    """
    from rota.cli.commands.doctor_checks import examine  # noqa: PLC0415

    checks = examine(common.settings("store", **links), fix_fence=fix_fence, take_broker=take_broker)
    for check in checks:
        remedy = [f"{'':8} -> {check.remedy}"] if check.remedy else []
        output.report(check.to_json(), f"{check.state:8} {check.name}: {check.text}", *remedy)
    raise typer.Exit(any(check.state == "failed" for check in checks))
