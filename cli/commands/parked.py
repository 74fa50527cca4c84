"""`rota parked` lists, replays and drops the messages that Rota could not use."""

import asyncio
import os
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager
from typing import Any

import typer
from rota.cli import common
from rota.cli.common import add_group, command
from rota.cli.options import BROKER, STORE, count, flag, several, text
from rota.sched.base.errors import Refused, UsageError
from rota.sched.base.masks import mask_text
lazy from rota.cli.render import output
lazy from rota.cli.render.output import Columns
lazy from rota.sched.broker import open_broker, parked
lazy from rota.sched.broker.choice import STORE as IN_STORE
lazy from rota.sched.broker.choice import STORE_NAME
lazy from rota.sched.broker.parked import Parked
lazy from rota.sched.broker.protocol import Publisher

group = add_group("parked", "List, replay or drop messages that Rota could not use.")
CHOSEN = {
    "ids": several("MESSAGE", "Messages, by the id that `rota parked list` prints."),
    "reason": text("Only messages with this text in their reason.", "TEXT"),
    "everything": flag("--all", "Select all parked messages."),
    **BROKER,
    **STORE,
}


@command(
    "rota parked list --reason 'no handler' --body",
    options={
        "reason": CHOSEN["reason"],
        "limit": count("List at most this many messages. Default: 100."),
        "body": flag("--body", "Also print the bodies, which may contain personal data."),
        **BROKER,
        **STORE,
    },
    group=group,
)
def list_(reason: str | None, limit: int | None, *, body: bool, **options: Any) -> None:
    """List parked messages with their origin, time and reason.

    The oldest message comes first. A message without a time, which RabbitMQ has parked itself, has no fixed place.
    """
    columns: output.Columns = {"ID": "id", "TYPE": "type", "QUEUE": "queue", "PARKED AT (UTC)": "parked_at"}
    shown: Columns = {
        **columns,
        "BYTES": "size",
        "REASON": "reason",
        **({"BODY": lambda row: mask_text(row["body"])} if body else {}),
    }
    empty = "no parked message has this reason" if reason else "nothing is parked"
    output.listing(asyncio.run(_rows(options, reason or "", limit or 100, body=body)), shown, empty)


@command("rota parked replay order-7", "rota parked replay --reason 'queue mail'", options=CHOSEN, group=group)
def replay(**which: Any) -> None:
    """Publish parked messages to their original queues again.

    If the cause is not fixed, the replay fails or they are parked again.
    """
    asyncio.run(_settle("replayed", **which))


@command("rota parked drop --all", options=CHOSEN, group=group)
def drop(**which: Any) -> None:
    """Delete parked messages."""
    if os.environ.get("ROTA_NAMESPACE") == "" and which["namespace"] is None and not which["ids"]:
        raise UsageError(
            "ROTA_NAMESPACE is empty: name the namespace, or unset the variable to drop from the default one"
        )
    asyncio.run(_settle("dropped", **which))


async def _settle(done: str, ids: list[str] | None, reason: str | None, *, everything: bool, **options: Any) -> None:
    """Replays or drops the selected messages. Exits with code 1 if one was rejected or does not exist."""
    if (selectors := sum([bool(ids), bool(reason), everything])) != 1:
        why = "messages are selected in several ways" if selectors else "no messages selected"
        raise UsageError(f"{why}: give either ids, --reason TEXT, or --all")
    settled, missing, errors = 0, set(ids or []), list[tuple[str, str]]()
    async with _messages(options) as (publisher, messages):
        async for message, remove in messages:
            if message.id not in ids if ids else (reason or "") not in message.reason:
                continue
            missing.discard(message.id)
            try:
                if done == "replayed":
                    await parked.replay(publisher, message)
            except (Refused, UsageError) as error:
                errors.append((message.id, str(error)))
                continue
            remove()
            settled += 1
            output.report({"id": message.id, "done": done}, f"{message.id}: {done}")
    errors += [(each, "no such message is parked: see `rota parked list`") for each in sorted(missing)]
    for name, why in errors:
        output.report({"id": name, "error": why}, f"{name}: {why}", write=output.complain)
    if errors:
        raise typer.Exit(1)
    if not settled:
        output.say("no parked message matches")


async def _rows(options: dict[str, Any], reason: str, limit: int, *, body: bool) -> list[dict[str, Any]]:
    rows: list[dict[str, Any]] = []
    async with _messages(options) as (_, messages):
        async for message, _ in messages:
            if reason in message.reason:
                rows.append({**message.to_json(), **({"body": message.text} if body else {})})
            if len(rows) == limit:
                break
    return rows


@asynccontextmanager
async def _messages(
    options: dict[str, Any],
) -> AsyncIterator[tuple[Publisher, AsyncIterator[tuple[Parked, Callable[[], None]]]]]:
    """Opens a connection. Returns it with the parked messages, each with a function that removes it."""
    settings = common.settings("broker", **options)
    if settings.broker == IN_STORE:
        _refuse_other_broker(options["store"])
    publisher = open_broker(settings.broker, settings.namespace, store=settings.store).publisher("rota parked")
    await publisher.start(10)
    try:
        async with aclosing(parked.parked(publisher)) as messages:
            yield publisher, messages
    finally:
        await publisher.close()


def _refuse_other_broker(store: str | None) -> None:
    """Raises UsageError if messages are parked in RabbitMQ. An empty list from the store would hide them."""
    with common.client(store) as client:
        status = client.status()
    if status.broker not in {None, STORE_NAME} and any(each["state"] == "live" for each in status.members):
        raise UsageError(
            f"the schedulers and workers use {status.broker}: set ROTA_BROKER or give --broker with its URL"
        )
