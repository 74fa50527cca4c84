"""`rota config` and `rota schema` print the settings and the schemas of AMQP messages. They need no store."""

from __future__ import annotations

from json import dumps
from typing import Annotated, Any

import typer
from rota.cli import common
from rota.cli.common import command
from rota.cli.options import BROKER, STORE
from rota.cli.render import output


@command("rota config", "rota config --json", options={**STORE, **BROKER})
def config(**links: Any) -> None:
    """Print the effective settings, without passwords."""
    value = common.settings(**links).to_json()
    output.report(value)
    cells = ((name, f"ROTA_{name.upper()}", each if each != [] else None) for name, each in value.items())
    output.table(["SETTING", "VARIABLE", "VALUE"], cells, "nothing")


@command("rota schema", "rota schema job.submit")
def schema(name: Annotated[str | None, typer.Argument(metavar="NAME", help="Print only this schema.")] = None) -> None:
    """Print the JSON Schemas of AMQP messages."""
    from rota.sched.gateway import schemas  # noqa: PLC0415

    for each in schemas.NAMES if name is None else [name]:
        output.report(schemas.schema(each), *dumps(schemas.schema(each), indent=2).splitlines())
