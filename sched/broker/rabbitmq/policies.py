"""Finds policies that let RabbitMQ drop Rota's messages. Only the management API shows policies, AMQP does not."""

from __future__ import annotations

import base64
import json
from contextlib import closing, suppress
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from rota.sched.base.errors import Unreachable
from rota.sched.broker.rabbitmq.connection import tls_context
from rota.sched.broker.topology import OWN

if TYPE_CHECKING:
    from rota.sched.base.urls import BrokerAddress

PORT, TLS_PORT = 15672, 15671
"""The default ports of the management API."""
TIMEOUT = 2.0
"""The time limit of each request, in seconds."""
DROPPING = ("delivery-limit", "expires", "max-length", "max-length-bytes", "message-ttl")
"""Settings that delete queues or messages. Rota's own queue arguments cannot prevent this, because the lower value wins."""


@dataclass(frozen=True, slots=True)
class BrokerPolicy:
    """A policy or operator policy, with its settings from DROPPING, and the queues of Rota to which it applies."""

    name: str
    settings: dict[str, int]
    queues: list[str]


def dropping_policies(address: BrokerAddress) -> list[BrokerPolicy]:
    """Queries the management API on its default port, as the user in the broker URL. Raises Unreachable."""
    *nodes, last = address.nodes()
    for node in nodes:
        with suppress(Unreachable):
            return _ask(node)
    return _ask(last)


def _ask(address: BrokerAddress) -> list[BrokerPolicy]:
    connection: HTTPConnection
    if address.tls:
        connection = HTTPSConnection(address.host, TLS_PORT, timeout=TIMEOUT, context=tls_context(address, address.tls))
    else:
        connection = HTTPConnection(address.host, PORT, timeout=TIMEOUT)
    with closing(connection):
        try:
            return _find(connection, address)
        except (OSError, HTTPException, ValueError) as error:
            where, reason = f"port {connection.port} of {address.host}", str(error) or type(error).__name__
            raise Unreachable(f"this needs the management API on {where}: {reason}") from error


def _find(connection: HTTPConnection, address: BrokerAddress) -> list[BrokerPolicy]:
    queues = _get(connection, address, "queues", "?disable_stats=true&columns=name,policy,operator_policy")
    found = []
    for kind, path in (("policy", "policies"), ("operator_policy", "operator-policies")):
        for each in _get(connection, address, path):
            settings = {name: value for name, value in each["definition"].items() if name in DROPPING}
            hit = [q["name"] for q in queues if q["name"].startswith(OWN) and q.get(kind) == each["name"]]
            if settings and hit:
                found.append(BrokerPolicy(each["name"], settings, hit))
    return found


def _get(connection: HTTPConnection, address: BrokerAddress, what: str, query: str = "") -> Any:
    secret = base64.b64encode(f"{address.user}:{address.password}".encode()).decode()
    path = f"/api/{what}/{quote(address.vhost, safe='')}{query}"
    connection.request("GET", path, headers={"Authorization": f"Basic {secret}"})
    answer = connection.getresponse()
    text = answer.read()
    if answer.status != 200:
        raise HTTPException(f"it answered {answer.status} {answer.reason}")
    return json.loads(text)
