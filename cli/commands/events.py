"""`rota events` shows and switches the events that Rota publishes for other services, and follows them.

`rota schema` prints the formats of these events, and of the commands that services send.
"""

import asyncio
import json
import sys
from collections.abc import Sequence
from typing import Any

from rota.cli import common
from rota.cli.common import command
from rota.cli.options import BROKER, STORE, argument, flag, several, text
from rota.sched.base.errors import Refused, UsageError
lazy from rota.cli.render import output
lazy from rota.sched.broker.choice import need_amqp
lazy from rota.sched.broker.messages import Delivery
lazy from rota.sched.broker.rabbitmq import Consumer
lazy from rota.sched.broker.topology import EVENTS, event_keys
lazy from rota.sched.gateway import schemas
lazy from rota.sched.store.common.doctor import waiting_text


@command(
    "rota events",
    "rota events --on",
    "rota events --on run.failed run.succeeded",
    "rota events --follow run.dead --queue mail",
    options={
        "types": several("TYPE", "Only these types of events, such as run.failed."),
        "on": flag("--on", "Switch events on."),
        "off": flag("--off", "Switch events off."),
        "follow": flag("--follow", "Print events as they arrive."),
        "queue": text("With --follow: only events of this queue.", "QUEUE"),
        "handler": text("With --follow: only events of this handler.", "HANDLER"),
        **STORE,
        **BROKER,
    },
)
def events(
    types: list[str] | None,
    queue: str | None,
    handler: str | None,
    store: str | None,
    *,
    on: bool,
    off: bool,
    follow: bool,
    **options: Any,
) -> None:
    """Show which events are on, switch them on or off, or follow them.

    Schedulers publish events for other services to the exchange `rota.events`. Events that are off cost nothing. Only Postgres can
    switch events.
    """
    if on + off + follow > 1 or ((queue or handler) and not follow):
        raise UsageError("give only one of --on, --off and --follow; --queue and --handler need --follow")
    try:
        need_amqp(common.settings(**options).with_broker().broker, "events")
    except UsageError as error:
        if on or follow:
            raise
        output.complain(str(error))
    with common.client(store) as client:
        view = client.run(client.store.events())
        if not view.types:
            raise Refused("this store does not support events: use PostgreSQL, MariaDB, MySQL or SQLite")
        if unknown := [name for name in types or [] if name not in view.types]:
            raise UsageError(f"event {unknown[0]!r}: use one of {', '.join(view.types)}")
        states = {name: state for name, state in view.types.items() if name in (types or view.types)}
        if on or off:
            switch = {name: on for name, state in states.items() if state != "always"}
            if not switch:
                names = f"{' and '.join(states)} {'is' if len(states) == 1 else 'are'}"
                raise Refused(f"{names} always on. `rota events` shows which events this store can switch")
            with common.on_ctrl_c(f"{common.UNKNOWN}: `rota events` shows it"):
                view = client.run(client.store.events(switch))
    if follow:
        missing = ", ".join(name for name, state in states.items() if state == "off")
        remedy = " ".join(["rota events --on", *(types or [])])
        warning = f"switched off: {missing}; `{remedy}` switches them on" if missing else ""
        asyncio.run(_follow(event_keys(types or [], queue, handler), warning, store=store, **options))
        return
    output.report(view._asdict())
    output.table(["EVENT", "STATE"], view.types.items(), "no events")
    output.say(waiting_text(view))


async def _follow(keys: Sequence[str], warning: str, **options: Any) -> None:
    """Prints events until the process is interrupted. First prints the warning, if there is one."""
    settings = common.settings("broker", **options)
    consumer = Consumer(settings.broker, "rota events", namespace=settings.namespace)
    received: asyncio.Queue[Delivery] = asyncio.Queue()
    await consumer.start(10)
    try:
        await consumer.declare()
        await consumer.subscribe(EVENTS, received.put_nowait, keys)
        if warning:
            output.complain(warning)
        while True:
            event = json.loads((await received.get()).body)
            data = event["data"]
            words = [data["queue"], data.get("handler"), event["subject"], data.get("reason")]
            output.report(event, "  ".join([output.when(event["time"]), f"{event['type']:13}", *filter(None, words)]))
            sys.stdout.flush()
    finally:
        await consumer.close()


@command("rota schema", "rota schema job.submit", options={"name": argument("NAME", "Print only this schema.")})
def schema(name: str | None) -> None:
    """Print the JSON Schemas of AMQP messages."""
    for each in schemas.NAMES if name is None else [name]:
        output.report(schemas.schema(each), *json.dumps(schemas.schema(each), indent=2).splitlines())
