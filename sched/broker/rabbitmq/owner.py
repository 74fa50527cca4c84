"""Keeps two stores from using the same vhost or namespace, where they would consume each other's messages.

The first Rota node that connects marks the vhost. It declares the exchange `rota.store`, with the store's id in the
argument `alternate-exchange`. RabbitMQ compares this argument whenever the exchange is declared again. So RabbitMQ
rejects the nodes of another store, and its error contains the id of the owner. The exchange is internal, so no client
can publish to it.

Each connection also binds a temporary queue to the exchange. A takeover deletes the exchange with the flag `if-unused`,
which RabbitMQ refuses while the exchange has bindings. So another store cannot take over the vhost while a node of
its owner is connected.

The exchange `rota.broker` stores a random id in the same way, which identifies the server. The cluster's name would not
do: it can change, and two servers can have the same name.
"""

import re
import secrets
from contextlib import closing

from rota.sched.base.errors import Refused, Unreachable
from rota.sched.broker.rabbitmq.channel import ChannelGone
from rota.sched.broker.rabbitmq.declare import Declarer
from rota.sched.broker.rabbitmq.limits import QUEUES, reached
lazy from rota.sched.base.urls import BrokerAddress
lazy from rota.sched.broker.rabbitmq.wire import Wire

MARK = "rota.store"
_OWNER = re.compile(r"current is .*?([0-9a-f]{8}-[0-9a-f-]{27})")
SERVER_MARK = "rota.broker"
_ID = "amq.gen-"
"""The prefix of a server's id in the argument `alternate-exchange`.

RabbitMQ requires the permission to write to an alternate exchange, and Rota's user has it for names with this prefix.
Rota adds no namespace to such names, so they stay short. That matters because the id is read from an error text, which
RabbitMQ cuts at 255 bytes.
"""


class ForeignVhost(Refused):
    """The vhost belongs to another store. A retry cannot succeed until someone corrects the cause."""


async def claim(declarer: Declarer, address: BrokerAddress, store: str) -> None:
    """Marks the vhost as the property of a store. `store` is the id of the store.

    Raises ForeignVhost if the vhost belongs to another store, and Unreachable for any other failure.
    """
    calls = await declarer.channel()
    here = f"{MARK}.{calls.wire.id}"
    mark = {"alternate-exchange": f"{MARK}.{store}"}
    try:
        calls.cast(calls.raw.exchange_declare, exchange=MARK, durable=True, internal=True, arguments=mark)
        calls.cast(calls.raw.queue_declare, queue=here, exclusive=True)
        await calls.call(calls.raw.queue_bind, queue=here, exchange=MARK)
    except ChannelGone as gone:
        if limit := reached(gone):
            if limit.limit is QUEUES:  # the mark exists, so continue without the queue that prevents a takeover
                return
            raise limit from gone
        if gone.reply_code == 406 and "inequivalent arg" in str(gone):
            raise ForeignVhost(_refusal(address, store, str(gone))) from None
        if gone.reply_code != 403:  # a node without the permission to declare relies on other nodes
            raise Unreachable(f"cannot mark the vhost as belonging to this store: {gone}") from gone


async def server_id(declarer: Declarer, expected: str | None) -> str | None:
    """Returns the id of the server or cluster, and assigns one if it has none. None if the broker forbids this.

    An id can only be read by declaring the exchange with a guess: the error for a wrong guess contains the real id. So
    a correct `expected` avoids an error in RabbitMQ's log.
    """
    if expected is None or not await declarer.exists("exchange_declare", SERVER_MARK):
        expected = secrets.token_hex(4)
    calls, mark = await declarer.channel(), {"alternate-exchange": _ID + expected}
    try:
        await calls.call(calls.raw.exchange_declare, exchange=SERVER_MARK, durable=True, internal=True, arguments=mark)
    except ChannelGone as gone:  # a wrong guess, or a permission or limit that forbids the declaration
        found = re.search(rf"current is .*?{_ID}([0-9a-f]{{8}})", str(gone))
        return found[1] if found else None
    return expected


async def take_over(wire: Wire, address: BrokerAddress, store: str) -> None:
    """Transfers the vhost to `store`. Raises Refused while schedulers or workers of its owner are connected."""
    with closing(Declarer(wire)) as declarer:
        try:
            return await claim(declarer, address, store)
        except ForeignVhost as error:
            foreign = error
        calls = await declarer.channel()
        try:
            await calls.call(calls.raw.exchange_delete, exchange=MARK, if_unused=True)
        except ChannelGone as gone:
            if gone.reply_code == 406:
                raise Refused(
                    f"processes of the other store are still connected, so stop them first: {foreign}"
                ) from None
            raise Unreachable(f"cannot take over the vhost from the other store: {gone}") from gone
        return await claim(declarer, address, store)


def _refusal(address: BrokerAddress, store: str, reason: str) -> str:
    found = _OWNER.search(reason)
    owner = found[1] if found else reason
    return (
        f"{address.place} belongs to another Rota store ({owner}, not this store's {store}): use another vhost, give "
        "this store a ROTA_NAMESPACE of its own, or, if that store is gone, run `rota doctor --take-broker`"
    )
