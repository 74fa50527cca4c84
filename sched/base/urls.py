"""Parses the URLs of brokers and stores.

Rota never logs, raises or shows a URL without masking it first (`rota.sched.base.masks`).
"""

import os
import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any
from urllib.parse import SplitResult, parse_qsl, unquote, urlsplit

from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.base.masks import mask

HEARTBEAT = 5
"""The default AMQP heartbeat, in seconds.

A scheduler or worker notices a frozen broker after heartbeat + 4 seconds. The broker notices a frozen worker after two
to three heartbeats. Until then, the broker keeps sending messages to that worker, where they are stuck.
"""

CONNECT_SECONDS = 5.0
HANDSHAKE_SECONDS = 10.0
"""The additional time for TLS and the login, if the URL has one host and no `connection_timeout`."""

SCHEME_ALIASES = {"pyamqp": "amqp", "librabbitmq": "amqp", "pyamqps": "amqps"}
"""Celery's names for the schemes of RabbitMQ."""

DIRECT_SOURCES: list[Callable[[], object]] = [lambda: os.environ.get("ROTA_STORE_DIRECT")]
"""The functions that read ROTA_STORE_DIRECT. The first non-empty result wins, as in `sizes.SOURCES`."""

_NEXT_URL = re.compile(r"[;,](?=[a-z+]+://)")
_UNESCAPED = re.compile(r"\s|%(?![0-9A-Fa-f]{2})|%00")


def split_url(url: str) -> SplitResult:
    """Splits a URL into its parts.

    Raises ValueError if the end of the password is ambiguous. The message quotes no part of the URL.

    Drivers quote the parts that they cannot parse. If a password contains an unescaped `@` or `/`, they would take a piece of the
    password for the host or port, and show it in their errors.
    """
    if not isinstance(url, str):
        raise ValueError(f"it is a {type(url).__name__}, not text")  # noqa: TRY004 - callers turn it into a UsageError
    authority, *rest = re.split("[/?#]", url.partition("://")[2], maxsplit=1)
    if authority.count("@") <= 1 and "@" not in "".join(rest):
        with suppress(ValueError):  # Python's message would quote the URL
            if url.isprintable() and not _UNESCAPED.search(url):
                login, at, hosts = authority.rpartition("@")
                # `urlsplit` rejects a list of hosts that contains an IPv6 address, so parse one host at a time.
                each = [urlsplit(url.replace(authority, login + at + host, 1)) for host in hosts.split(",")]
                return each[0]._replace(netloc=authority) if len(each) > 1 else each[0]
    raise ValueError(
        "a special character in it is not escaped: write @ as %40, / as %2F, # as %23, % as %25, a space as %20"
    )


def shown(url: object) -> str:
    """Formats a value that was passed as a URL for an error message."""
    return quoted(mask(url), 200) if isinstance(url, str) else f"a {type(url).__name__}"


@dataclass(frozen=True, slots=True)
class Tls:
    """TLS options of a connection. `verify=False` turns off the checks of the certificate and the host name."""

    ca_file: str | None = None
    cert_file: str | None = None
    key_file: str | None = None
    key_password: str | None = field(default=None, repr=False)
    server_name: str | None = None
    verify: bool = True


@dataclass(frozen=True, slots=True)
class BrokerAddress:
    """A parsed broker URL, with the namespace. `masked` is the URL without its password. Times are in seconds."""

    host: str
    port: int
    user: str
    password: str = field(repr=False)
    vhost: str
    masked: str
    tls: Tls | None = None
    heartbeat: int = HEARTBEAT
    connect_timeout: float = CONNECT_SECONDS
    namespace: str = ""
    open_timeout: float = field(default=CONNECT_SECONDS + HANDSHAKE_SECONDS, compare=False)
    """The time limit for one host, from the first packet to the end of the login."""
    others: tuple[tuple[str, int], ...] = ()
    """The hosts and ports of further nodes of the same cluster."""

    def nodes(self, first: int = 0) -> list[BrokerAddress]:
        """Returns an address for each host. The list starts at the host with the index `first`, and wraps around."""
        each = [replace(self, host=host, port=port, others=()) for host, port in ((self.host, self.port), *self.others)]
        return each[first % len(each) :] + each[: first % len(each)]

    @property
    def place(self) -> str:
        """Names the namespace, vhost and host that contain Rota's exchanges and queues, for use in error messages."""
        vhost = f"vhost {self.vhost!r} of {self.host}"
        return f"namespace {self.namespace!r} in {vhost}" if self.namespace else vhost


def parse_broker(url: str, namespace: str = "") -> BrokerAddress:
    """Parses `amqp://user:password@host:port/vhost?option=value` or `amqps://...`.

    The vhost is `/` if the path is missing, `/`, `//` or `/%2F`. The options have the names of RabbitMQ's URI specification:
    `heartbeat` (seconds) and `connection_timeout` (milliseconds). An amqps URL can also have `cacertfile`, `certfile`, `keyfile`,
    `password`, `server_name_indication` and `verify` (`verify_peer` or `verify_none`).

    The nodes of a cluster are `host:port,host:port`, or whole URLs with `;` between them, as Celery writes them.

    Raises UsageError with the masked URL if it is invalid.
    """
    try:
        return _join([_parse(each, namespace) for each in (_NEXT_URL.split(url) if isinstance(url, str) else [url])])
    except ValueError as error:
        raise UsageError(
            f"broker URL {shown(url)} cannot be used: {error}. Write amqp://user:password@host:5672/vhost"
        ) from None


def _join(addresses: list[BrokerAddress]) -> BrokerAddress:
    first = addresses[0]
    if any(
        replace(each, host=first.host, port=first.port, others=first.others, masked=first.masked) != first
        for each in addresses
    ):
        raise ValueError("its URLs must name nodes of one cluster, but they differ in more than host and port")
    others = tuple((node.host, node.port) for each in addresses for node in each.nodes())[1:]
    masked = ";".join(each.masked for each in addresses)
    return replace(
        first, others=others, masked=masked, open_timeout=first.connect_timeout if others else first.open_timeout
    )


def _parse(url: str, namespace: str) -> BrokerAddress:
    parts = split_url(url)
    scheme = SCHEME_ALIASES.get(parts.scheme, parts.scheme)
    if scheme not in {"amqp", "amqps"}:
        raise ValueError(f"the scheme is {parts.scheme!r}, not amqp or amqps")
    if "://" not in url:
        raise ValueError("it needs two slashes after the scheme")
    if parts.fragment:
        raise ValueError("it has a fragment ('#'), which has no meaning here")
    password = unquote(parts.password) if parts.password is not None else "" if parts.username else "guest"
    times: dict[str, Any] = {}
    options = []
    for name, value in parse_qsl(parts.query, keep_blank_values=True):
        if name == "heartbeat":
            times["heartbeat"] = _whole(name, value, 3600)
        elif name == "connection_timeout":
            times["connect_timeout"] = times["open_timeout"] = _whole(name, value, 600_000) / 1000
        else:
            options.append((name, value))
    tls = _tls(options, secure=scheme == "amqps")
    (host, port), *others = _hosts(parts, 5671 if tls else 5672)
    return BrokerAddress(
        host=host,
        port=port,
        others=tuple(others),
        user=unquote(parts.username) if parts.username else "guest",
        password=password,
        vhost=_vhost(parts.path),
        masked=mask(url),
        tls=tls,
        namespace=namespace,
        **times,
    )


def _hosts(parts: SplitResult, port: int) -> list[tuple[str, int]]:
    places = [parts._replace(netloc=place) for place in parts.netloc.rpartition("@")[2].split(",")]
    if ";" in parts.netloc.rpartition("@")[2] or (len(places) > 1 and not all(place.hostname for place in places)):
        raise ValueError("its hosts cannot be read: write several as host:port,host:port")
    return [(place.hostname or "localhost", _port(place) or port) for place in places]


def _port(parts: SplitResult) -> int | None:
    try:
        return parts.port
    except ValueError:
        raise ValueError("the port is not a number from 1 to 65535") from None


def _vhost(path: str) -> str:
    if path in {"", "/", "//"}:
        return "/"
    vhost = path[1:]
    if not vhost.strip("/") or "/" in vhost:
        raise ValueError(f"the path {path!r} is not a vhost: write a '/' in its name as %2F")
    return unquote(vhost)


def _whole(name: str, value: str, high: int) -> int:
    if not value.isdecimal() or not 1 <= int(value) <= high:
        raise ValueError(f"{name}={value!r} is not a whole number from 1 to {high}")
    return int(value)


_TLS = {
    "cacertfile": "ca_file",
    "certfile": "cert_file",
    "keyfile": "key_file",
    "password": "key_password",
    "server_name_indication": "server_name",
    "cafile": "ca_file",  # aio-pika
    "ssl_ca_certs": "ca_file",  # this name and the following ones are Celery's
    "ssl_certfile": "cert_file",
    "ssl_keyfile": "key_file",
    "ssl_server_hostname": "server_name",
}
"""The text options, with the fields of `Tls` that they set."""
_SWITCHES = {
    "ssl": ("secure", {"true": True, "1": True, "false": False, "0": False}),
    "verify": ("verify", {"verify_peer": True, "verify_none": False}),
    "no_verify_ssl": ("verify", {"0": True, "1": False}),
    "ssl_cert_reqs": ("verify", {"required": True, "optional": True, "none": False}),
}
"""The options that turn TLS or its checks on and off, with the meaning of each value."""


def _tls(options: list[tuple[str, str]], *, secure: bool) -> Tls | None:
    """Returns the TLS settings from a URL's options, or None without TLS. `secure`: whether the scheme is amqps."""
    found: dict[str, Any] = {"secure": True} if secure else {}
    for name, value in options:
        target, meaning = _tls_option(name, value)
        if found.setdefault(target, meaning) != meaning:
            raise ValueError(f"the option {name} contradicts its scheme or another option")
    if found.pop("secure", False):
        return Tls(**found)
    if found:
        raise ValueError("it has options that only amqps supports")
    return None


def _tls_option(name: str, value: str) -> tuple[str, str | bool]:
    if name in _TLS:
        return _TLS[name], value
    if name not in _SWITCHES:
        raise ValueError(f"the option {name!r} is unknown")
    target, meanings = _SWITCHES[name]
    word = value.lower().removeprefix("ssl.").removeprefix("cert_")  # Celery also accepts `ssl.CERT_NONE`
    if word not in meanings:
        raise ValueError(f"{name}={value!r} is neither {' nor '.join(meanings)}")
    return target, meanings[word]


def check_url(url: object, app: str) -> str:
    """Returns `url`, the store setting of an app, if it has the form of a URL. Otherwise raises UsageError."""
    if not isinstance(url, str) or "://" not in url:
        raise UsageError(
            f"the store of app {app} is {shown(url)}: give a URL as text, or leave it out to use ROTA_STORE"
        )
    return url


def direct_url() -> str:
    """The text of ROTA_STORE_DIRECT, or "" if it is not set."""
    return str(next(filter(None, (source() for source in DIRECT_SOURCES)), "")).strip()
