"""Finds policies that change what Rota's queues and exchanges do. Only the management API shows policies, AMQP does not."""

import base64
import json
import re
from contextlib import closing, suppress
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any
from urllib.parse import SplitResult, quote, unquote, urlsplit

from rota.sched.base.errors import Unreachable, UsageError
from rota.sched.base.masks import mask
from rota.sched.broker.rabbitmq.namespace import Namespace
from rota.sched.broker.rabbitmq.wire import tls_context
from rota.sched.broker.topology import DELIVERY_LIMIT, OWN
lazy from rota.sched.base.urls import BrokerAddress

PORT, TLS_PORT = 15672, 15671
"""The default ports of the management API."""
TIMEOUT, GIVEN_TIMEOUT = 2.0, 10.0
"""The time limit of each request in seconds: for the default port, and for a URL that the user has configured.

The first is short, because a firewall may silently drop connections to the default port.
"""

_DROPS = "this can make RabbitMQ drop messages"
_FULL = "a full queue rejects messages, so jobs and retries wait"
_LATER = "a message that a worker returns comes back late, and its queue looks empty meanwhile"
_ELSEWHERE = "federation moves messages to or from another broker"
EFFECTS = {
    "alternate-exchange": "a message for a missing queue counts as delivered, so its run starts minutes late",
    "consumer-disconnected-timeout": "this changes how soon RabbitMQ requeues the messages of an unreachable node",
    "consumer-timeout": "RabbitMQ requeues the messages of long runs, unless all schedulers and workers have a ROTA_ACK_TIMEOUT at least as short",
    "dead-letter-exchange": "commands and dead letters can leave Rota's queues, and a malformed header can stop such a queue",
    "dead-letter-routing-key": "retries lose their route through the delay queues, and start minutes late",
    "dead-letter-strategy": "RabbitMQ can lose retries in a crash",
    "delayed-retry-max": _LATER,
    "delayed-retry-min": _LATER,
    "delayed-retry-type": _LATER,
    "delivery-limit": _DROPS,
    "expires": "RabbitMQ deletes unused queues with their messages, and Rota declares them again",
    "federation-upstream": _ELSEWHERE,
    "federation-upstream-set": _ELSEWHERE,
    "max-length": _FULL,
    "max-length-bytes": _FULL,
    "message-ttl": _DROPS,
    "overflow": "RabbitMQ can lose retries, and drops messages from a full queue",
}
"""The effect on Rota of each key of a policy. The arguments with which Rota declares its queues do not prevent it."""
HARMLESS = (
    *(
        "ha-",
        "max-age",
        "max-in-memory-",
        "queue-leader-locator",
        "queue-master-locator",
        "queue-mode",
        "queue-version",
    ),
    *("initial-cluster-size", "stream-", "target-group-size"),
)
"""Prefixes of policy keys that only affect where or how a queue is stored, or that quorum queues ignore."""
_AS_DECLARED = {"dead-letter-strategy": "at-least-once", "overflow": "reject-publish", "delayed-retry-type": "disabled"}


@dataclass(frozen=True, slots=True)
class BrokerPolicy:
    """A policy or operator policy that affects Rota.

    settings: only those of its settings that affect Rota.
    queues: the names of Rota's queues and exchanges to which these settings apply.
    """

    name: str
    settings: dict[str, Any]
    queues: list[str]

    @property
    def effects(self) -> list[str]:
        """Describes the effects of the settings, without duplicates."""
        return list(dict.fromkeys(EFFECTS.get(key, f"Rota does not know the effect of {key}") for key in self.settings))


def matters(key: str, value: Any, ack_timeout: float) -> bool:
    """Whether a setting of a policy changes behaviour that Rota relies on. True for an unknown setting."""
    enough = {"consumer-timeout": 1000 * ack_timeout, "delivery-limit": DELIVERY_LIMIT}.get(key)
    if enough is not None and isinstance(value, int):
        return value < enough
    return not key.startswith(HARMLESS) and _AS_DECLARED.get(key) != value


def find_policies(address: BrokerAddress, management: str, ack_timeout: float) -> list[BrokerPolicy]:
    """Queries the management API. Raises Unreachable, and UsageError for an invalid URL.

    management: the URL of the API. If it is empty, this tries the default port on each of the broker's hosts.
    """
    if management:
        return _ask(address, management_url(management), GIVEN_TIMEOUT, ack_timeout)
    *others, last = (_default_url(node) for node in address.nodes())
    for url in others:
        with suppress(Unreachable):
            return _ask(address, url, TIMEOUT, ack_timeout)
    return _ask(address, last, TIMEOUT, ack_timeout)


def management_url(text: str) -> SplitResult:
    """Raises UsageError unless the text is the URL of an HTTP server."""
    with suppress(ValueError):
        url = urlsplit(text.strip())
        if url.scheme in {"http", "https"} and url.hostname and url.port != 0:
            return url
    raise UsageError(f"ROTA_BROKER_MANAGEMENT is {mask(text)!r}: give a URL such as https://mq.example.com:15671")


def _default_url(node: BrokerAddress) -> SplitResult:
    host = f"[{node.host}]" if ":" in node.host else node.host
    return urlsplit(f"https://{host}:{TLS_PORT}" if node.tls else f"http://{host}:{PORT}")


def _ask(address: BrokerAddress, url: SplitResult, seconds: float, ack_timeout: float) -> list[BrokerPolicy]:
    connection, host = None, url.hostname or ""
    if url.scheme == "https":
        context = tls_context(address, address.tls) if address.tls else None
        connection = HTTPSConnection(host, url.port, timeout=seconds, context=context)
    with closing(connection or HTTPConnection(host, url.port, timeout=seconds)) as opened:
        try:
            return _find(_Api(opened, url, address), Namespace(address.namespace), ack_timeout)
        except (OSError, HTTPException, ValueError, LookupError, TypeError) as error:
            where, reason = f"port {opened.port} of {host}", str(error) or type(error).__name__
            raise Unreachable(f"this needs the management API on {where}: {reason}") from error


@dataclass(frozen=True, slots=True)
class _Api:
    connection: HTTPConnection
    url: SplitResult
    address: BrokerAddress

    def get(self, what: str, query: str = "") -> Any:
        url, address = self.url, self.address
        login = f"{unquote(url.username)}:{unquote(url.password or '')}" if url.username else None
        secret = base64.b64encode((login or f"{address.user}:{address.password}").encode()).decode()
        path = f"{url.path.rstrip('/').removesuffix('/api')}/api/{what}/{quote(address.vhost, safe='')}{query}"
        self.connection.request("GET", path, headers={"Authorization": f"Basic {secret}"})
        answer = self.connection.getresponse()
        text = answer.read()
        if answer.status != 200:
            raise HTTPException(f"it answered {answer.status} {answer.reason}")
        return json.loads(text)


def _find(api: _Api, names: Namespace, ack_timeout: float) -> list[BrokerPolicy]:
    query = "?disable_stats=true&columns=name,policy"
    queues = [each for each in api.get("queues", query) if each["name"].startswith(names.outward(OWN))]
    exchanges = [each for each in api.get("exchanges", query) if each["name"].startswith(names.outward(OWN))]
    found = []
    operators = api.get("operator-policies")
    for queue in queues:  # RabbitMQ 3.10 does not report which operator policy applies to a quorum queue
        queue["operator"] = _first_match(operators, queue["name"])
    for kind, policies in (("policy", api.get("policies")), ("operator", operators)):
        for policy in policies:
            hit = [[each["name"] for each in some if each.get(kind) == policy["name"]] for some in (queues, exchanges)]
            settings, places = {}, dict[str, None]()
            for key, value in policy["definition"].items():
                if (own := _changed_by(key, *hit)) and matters(key, value, ack_timeout):
                    settings[key], places = value, places | dict.fromkeys(own)
            if settings:
                found.append(BrokerPolicy(policy["name"], settings, list(places)))
    return found


def _first_match(policies: list[dict[str, Any]], queue: str) -> str | None:
    """The name of the policy with the highest priority that applies to a quorum queue."""
    for policy in sorted(policies, key=lambda each: -each.get("priority", 0)):
        with suppress(re.error):
            for_queues = policy.get("apply-to", "all") in {"all", "queues", "quorum_queues"}
            if for_queues and re.search(policy["pattern"], queue):
                return str(policy["name"])
    return None


def _changed_by(key: str, queues: list[str], exchanges: list[str]) -> list[str]:
    """Returns those of a policy's queues and exchanges that its setting `key` affects."""
    if key == "alternate-exchange":
        return exchanges
    return queues + exchanges if key.startswith("federation-") or key not in EFFECTS else queues
