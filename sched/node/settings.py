"""The effective settings, as one frozen and validated object. Only the entry points read the environment, with `from_env`."""

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field, fields, replace
from typing import Any
from urllib.parse import quote

from rota.sched.base.arguments import quoted
from rota.sched.base.durations import duration_text, seconds
from rota.sched.base.errors import UsageError
from rota.sched.base.masks import mask
from rota.sched.base.sealing import parse_keys
from rota.sched.base.sizes import ARGS_LIMIT, checked_limit, parse_size
from rota.sched.base.weights import parse_queues
from rota.sched.broker.choice import CHOICES, STORE
from rota.sched.model.lost_messages import LOST_AFTER

_SHORTEST = {
    "reconcile_after": (1.0, "messages need time to arrive"),
    "unknown_after": (1.0, "messages need time to arrive"),
    "ack_timeout": (6.0, "a worker republishes a message after a third of this time, and delays are whole seconds"),
    "history_keep": (3600.0, "runs that end just before midnight can be committed after midnight"),
}
"""The lower limits of durations, each with the reason."""
_NUMBERS = {
    "concurrency": (1, 10_000),
    "processes": (1, 256),
    "max_runs": (0, 1_000_000_000),
    "prefetch": (0, 65_535),
    "batch": (1, 10_000),
    "bundle": (0, 500),
    "confirm_window": (1, 100_000),
}
_LEAST_MEMORY = 10_000_000
"""No Python process is smaller than this, so a lower ROTA_MAX_MEMORY means that the user forgot the unit."""
_NAMESPACE = re.compile(r"[A-Za-z0-9_-]{1,30}", re.ASCII)
_TAKEN = ("q", "delay")
"""Namespaces that would cause clashes. In `q`, the queue `rota.dead` would be named like the work queue `dead`."""
LEVELS = ("debug", "info", "warning", "error")


@dataclass(frozen=True, slots=True)
class Settings:
    """The settings of a command, scheduler or worker. Each one has an environment variable: ROTA_LEASE for `lease`.

    Durations are seconds, or text such as `90s`, `5m` and `14d`. Raises UsageError for an invalid value. The repr leaves out the
    URLs, because they contain passwords.
    """

    store: str = field(default="", repr=False)
    """URL of the store, such as `postgresql://app:secret@127.0.0.1:5432/app`."""
    store_direct: str = field(default="", repr=False)
    """If the store's URL leads to a pooler: the same Postgres database without it, for notifications. Your own program reads it, too."""
    broker: str = field(default="", repr=False)
    """URL of RabbitMQ, such as `amqp://rota:secret@127.0.0.1:5672/vhost`. `amqps://` uses TLS. Default: `store`, for Postgres alone."""
    broker_password: str = field(default="", repr=False)
    """Password for a broker URL that names only a user, such as `amqp://rota@mq/`. Needs no escaping. Postgres has `PGPASSWORD`."""
    secret_keys: str = field(default="", repr=False)
    """Encryption keys for secret arguments, separated by commas. The first encrypts, and all decrypt. Your own program reads it, too."""
    namespace: str = ""
    """Part of the names of Rota's exchanges and queues in RabbitMQ. With different namespaces, several stores can share a vhost."""
    app: str = ""
    """The app that a worker runs, as `MODULE:ATTRIBUTE`, such as `billing:app`. Commas separate several apps."""
    lease: float = 15.0
    """Schedulers declare a process dead after this time without a heartbeat, and give its runs to other workers."""
    beat: float = 5.0
    """Time between two heartbeats. Must be less than half of the lease."""
    concurrency: int = 16
    """Runs that each worker process executes at the same time."""
    processes: int = 1
    """Worker processes that `rota worker` runs."""
    max_runs: int = 0
    """A worker process or isolated process is replaced after it has started this many runs. 0 means never."""
    max_memory: int = 0
    """A worker process or isolated process is replaced above this memory use, such as `500MB`. 0 means never."""
    max_args: int = ARGS_LIMIT
    """Size limit of a job's arguments, from `1MiB` to `16MiB`. Each process that submits reads it, also your own program."""
    queues: tuple[str, ...] = ()
    """Queues that a worker serves, separated by commas, each with an optional weight: `urgent:8,bulk`. Default: those of its app."""
    prefetch: int = 0
    """Messages that a worker prefetches per queue. 0 adapts the number to the rate at which runs start."""
    drain_timeout: float = 30.0
    """Time that a scheduler or worker has to finish its work after SIGTERM. A worker uses up to 3 s of it to hand runs back."""
    reconcile_after: float = LOST_AFTER
    """Time after which a scheduler may publish a waiting run again, if its message seems lost. It doubles each time, up to ten times."""
    unknown_after: float = 3600.0
    """A run becomes dead if workers receive it for this long, but none has its handler or accepts its arguments."""
    ack_timeout: float = 1800.0
    """The `consumer_timeout` of your RabbitMQ. A worker republishes or requeues a message within a third of it."""
    batch: int = 500
    """Jobs that a scheduler claims at once, at most."""
    bundle: int = 0
    """Runs that a scheduler puts into one message, at most. 0 adapts the number to the backlog, and 1 turns bundles off."""
    confirm_window: int = 2000
    """A scheduler stops claiming jobs while this many of its runs await the broker's confirm."""
    history_keep: float | None = None
    """Ended runs are deleted this long after the end of their day (UTC). Dead runs stay. Default: the stored value, at first `2w`."""
    log_level: str = "info"
    """`debug`, `info`, `warning` or `error`, in any letter case. In `rota dev`, Rota's own loggers default to `warning`."""
    attempt_log: int = 16_000
    """Size of the log that the store keeps with the error of a failed attempt, from `4kB` to `256kB`. `0` or `off` keeps none."""
    metrics: str = ""
    """Address at which a scheduler or worker serves metrics and its health, such as `127.0.0.1:9464`. Default: nowhere."""
    web: str = "127.0.0.1:7682"
    """Address of the console, as HOST:PORT."""
    web_password: str = field(default="", repr=False)
    """Password of the console, with any user name. To listen for other hosts, set this, the read password or the user header."""
    web_read_password: str = field(default="", repr=False)
    """Password of users who may only read in the console."""
    web_user_header: str = ""
    """Header in which a reverse proxy on this host names the user of the console, such as `X-Forwarded-User`."""
    web_operators: tuple[str, ...] = ()
    """Users whom the reverse proxy names and who may change something, separated by commas. `*` means all."""
    web_names: tuple[str, ...] = ()
    """Host names of the console, separated by commas. Needed if a proxy passes on the `Host`, unless users log in only by password."""
    web_prefix: str = ""
    """Path at which a reverse proxy serves the console, such as `/rota`. Default: the proxy's header `X-Forwarded-Prefix`."""
    broker_management: str = field(default="", repr=False)
    """URL of RabbitMQ's management API for `rota doctor`, such as `https://mq.example.com`. Default: the broker's host and user."""

    def __post_init__(self) -> None:
        for each in fields(self):
            if isinstance(each.default, float) or (each.name in _SHORTEST and getattr(self, each.name) is not None):
                object.__setattr__(self, each.name, seconds(getattr(self, each.name), _variable(each.name)))
        for name, (shortest, why) in _SHORTEST.items():
            if getattr(self, name) is not None and getattr(self, name) < shortest:
                raise UsageError(
                    f"{_variable(name)} is {duration_text(getattr(self, name))}: give {duration_text(shortest)} or more, because {why}"
                )
        for name, (low, high) in _NUMBERS.items():
            object.__setattr__(self, name, _number(name, getattr(self, name), low, high))
        object.__setattr__(self, "max_memory", _memory(self.max_memory))
        object.__setattr__(self, "max_args", checked_limit(self.max_args))
        parse_keys(self.secret_keys)
        object.__setattr__(self, "attempt_log", _log_size(self.attempt_log))
        for name in ("web_operators", "web_names"):
            object.__setattr__(self, name, _names(getattr(self, name)))
        object.__setattr__(self, "web_prefix", path_prefix(self.web_prefix, "ROTA_WEB_PREFIX"))
        object.__setattr__(self, "queues", _queues(self.queues))
        object.__setattr__(self, "broker", _with_password(self.broker, self.broker_password))
        _check_namespace(self.namespace)
        object.__setattr__(self, "log_level", _level(self.log_level))
        if not 0 < self.beat < self.lease / 2:
            raise UsageError(
                f"ROTA_BEAT is {duration_text(self.beat)} and ROTA_LEASE {duration_text(self.lease)}: without two heartbeats in each lease, "
                f"live processes would be declared dead; set ROTA_BEAT between 0 and {duration_text(self.lease / 2)}"
            )

    @property
    def longest_unacked(self) -> float:
        """The longest time that a process leaves a delivery unacknowledged, in seconds: a third of the ack timeout.

        The rest is a safety margin, because returning a delivery to the broker can be delayed.
        """
        return self.ack_timeout / 3

    @property
    def replaces_processes(self) -> bool:
        """Whether a worker replaces its processes when they reach `max_runs` or `max_memory`."""
        return bool(self.max_runs or self.max_memory)

    @classmethod
    def from_env(cls, environ: Mapping[str, str], **overrides: Any) -> Settings:
        """Reads the settings from environment variables.

        `overrides` that are not None win. Raises UsageError for invalid values.
        """
        found: dict[str, Any] = {
            f.name: environ[_variable(f.name)] for f in fields(cls) if environ.get(_variable(f.name))
        }
        given = {name: value for name, value in overrides.items() if value is not None}
        return cls(**found | given)

    def with_defaults(
        self, defaults: Mapping[str, Any], environ: Mapping[str, str], given: Mapping[str, Any]
    ) -> Settings:
        """Returns these settings with an app's defaults, for each setting that neither `environ` nor `given` sets."""
        unset = {name: value for name, value in defaults.items() if name not in self.chosen(environ, given)}
        return replace(self, **unset) if unset else self

    def chosen(self, environ: Mapping[str, str], given: Mapping[str, Any]) -> set[str]:
        """Returns the names of the settings that the user has set, in `environ` or in the `given` options."""
        return {f.name for f in fields(self) if given.get(f.name) is not None or environ.get(_variable(f.name))}

    def with_broker(self, otherwise: str = "") -> Settings:
        """Returns these settings with the default broker, unless they name one: the store on Postgres, and `otherwise` elsewhere."""
        default = STORE if self.store.lower().startswith("postgres") else otherwise
        return replace(self, broker=default) if default and not self.broker else self

    def need(self, *names: str) -> Settings:
        """Returns these settings, with the default broker if `names` has one. Raises UsageError unless all of them have a value."""
        found = self.with_broker() if "broker" in names else self
        for name in names:
            if not getattr(found, name):
                option = "it as an argument" if name == "app" else f"--{name}"
                raise UsageError(f"no {name}: set {_variable(name)} or give {option}, for example {_EXAMPLES[name]}")
        return found

    def to_json(self) -> dict[str, Any]:
        """Returns all settings, without passwords."""
        value = asdict(self)
        for name in ("queues", "web_operators", "web_names"):
            value[name] = list(value[name])
        for name in ("broker_password", "web_password", "web_read_password"):
            value[name] = "***" if value[name] else None
        for name in ("store", "store_direct", "broker", "broker_management"):
            value[name] = mask(value[name]) or None
        for name in ("app", "namespace", "metrics", "web_user_header", "web_prefix"):
            value[name] = value[name] or None
        return value


_EXAMPLES = {
    "store": "postgresql://app:secret@127.0.0.1:5432/app, or start `rota dev` in this folder",
    "broker": CHOICES,
    "app": "billing:app",
}


def path_prefix(text: str, what: str) -> str:
    """Returns a URL path without its trailing slash.

    Raises UsageError unless it is a plain path. With `..` or `//`, for example, the console's links could lead
    elsewhere.
    """
    if not re.fullmatch(r"(/(?!\.\.?(/|$))[\w.~@:+=-]+)*/?", text, re.ASCII):
        raise UsageError(f"{what} is {quoted(text)}, which is not a plain path: give one such as /rota or /ops/rota")
    return text.removesuffix("/")


def _names(value: str | tuple[str, ...]) -> tuple[str, ...]:
    """Splits names that are separated by commas."""
    return tuple(value.replace(",", " ").split()) if isinstance(value, str) else value


def _queues(value: str | tuple[str, ...]) -> tuple[str, ...]:
    if value and not _names(value):
        raise UsageError(f"ROTA_QUEUES is {quoted(value)}: name a queue, or unset it to serve all queues")
    words = tuple(_names(value))
    parse_queues(words)
    return words


def _with_password(url: str, password: str) -> str:
    """Adds the password to a URL that names only a user, or to each such URL of a list."""
    if not password:
        return url
    return re.sub(r"((?:^|[;,])\w+://[^:/@]+)@", rf"\1:{quote(password, safe='', errors='replace')}@", url)


def _level(value: object) -> str:
    """Returns the name of a log level in lower case."""
    name = str(value).strip().lower()
    if name not in (*LEVELS, "warn"):
        raise UsageError(f"ROTA_LOG_LEVEL is {quoted(value)}: use one of {', '.join(LEVELS)}")
    return "warning" if name == "warn" else name


def _variable(name: str) -> str:
    return f"ROTA_{name.upper()}"


def _check_namespace(name: str) -> None:
    if name and (not _NAMESPACE.fullmatch(name) or name in _TAKEN):
        raise UsageError(
            f"ROTA_NAMESPACE is {quoted(name)}: use 1 to 30 of A-Z a-z 0-9 _ and -, but not {' or '.join(_TAKEN)}"
        )


def _memory(value: object) -> int:
    """Returns a size such as `500MB` or `2GiB` in bytes."""
    if (size := parse_size(value)) is not None and (size == 0 or size >= _LEAST_MEMORY):
        return size
    raise UsageError(
        f"ROTA_MAX_MEMORY is {quoted(value)}: give 10MB or more with a unit, such as 500MB or 2GiB, or 0 for no limit"
    )


def _log_size(value: object) -> int:
    size = 0 if str(value).strip().lower() in {"off", "false"} else parse_size(value)
    if size is not None and (size == 0 or 4000 <= size <= 256 * 1024):
        return size
    raise UsageError(f"ROTA_ATTEMPT_LOG is {quoted(value)}: give a size from 4kB to 256kB, or off")


def _number(name: str, value: object, low: int, high: int) -> int:
    with suppress(ValueError):
        if low <= (number := int(str(value))) <= high:
            return number
    raise UsageError(f"{_variable(name)} is {quoted(value)}: give a whole number from {low} to {high}")
