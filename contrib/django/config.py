"""Reads the Django setting `ROTA`, and decides which of Django's databases is Rota's store."""

import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import fields
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, quote, unquote, urlencode, urlsplit

from django.conf import settings
from django.db import DEFAULT_DB_ALIAS, connections
from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.node.settings import Settings

OWN = ("DATABASE", "MODULES")
"""The keys of `ROTA` that have no environment variable."""
MODULES = ("jobs", "tasks")
"""The modules of installed apps that a worker imports by default."""
VENDORS = ("postgresql", "sqlite")
"""The database vendors for which Rota can store jobs on Django's own connection."""
_NOT_FOR_LIBPQ = (
    "assume_role",
    "context",
    "cursor_factory",
    "isolation_level",
    "pool",
    "prepare_threshold",
    "server_side_binding",
)
_AS_CONFIGURED: dict[str, dict[str, Any]] = {}


def values() -> Mapping[str, Any]:
    """The setting `ROTA`, which may be missing."""
    found = getattr(settings, "ROTA", {})
    if not isinstance(found, Mapping):
        raise UsageError('the Django setting ROTA is not a dict: write ROTA = {"APP": "shop.jobs:app"}')
    return found


def setting(name: str) -> Any:
    """Returns a value of the setting `ROTA`. Raises UsageError if it is missing."""
    if name not in values():
        raise UsageError(f"the Django setting ROTA has no {name!r}: add it, for example ROTA = {{{name!r}: ...}}")
    return values()[name]


def variables(given: Mapping[str, Any]) -> dict[str, str]:
    """Converts the setting `ROTA` to environment variables. A value of None is omitted, so that the default applies."""
    known = [*(field.name.upper() for field in fields(Settings)), *OWN]
    for name in given:
        if name not in known:
            raise UsageError(f"the Django setting ROTA has {name!r}: use {', '.join(known)}")
    return {
        f"ROTA_{name}": ",".join(map(str, value)) if isinstance(value, list | tuple) else str(value)
        for name, value in given.items()
        if name not in OWN and value is not None
    }


def modules() -> tuple[str, ...]:
    """The names of the modules in which installed apps have handlers and tasks."""
    found = values().get("MODULES", MODULES)
    if not isinstance(found, list | tuple) or not all(isinstance(name, str) and name for name in found):
        raise UsageError(f'ROTA["MODULES"] is {quoted(found)}: give a list of names, such as {list(MODULES)}')
    return tuple(found)


# The store.


def remember_databases() -> None:
    """Copies the settings of the databases, before a test runner replaces their names."""
    _AS_CONFIGURED.update({alias: dict(each) for alias, each in connections.settings.items()})


def _configured(alias: str) -> dict[str, Any]:
    return _AS_CONFIGURED.get(alias) or connections[alias].settings_dict


def is_for_tests(alias: str) -> bool:
    """Whether a test runner has replaced this database."""
    return bool(connections[alias].settings_dict["NAME"] != _configured(alias)["NAME"])


def named_store() -> str | None:
    """The URL in ROTA["STORE"], or else in ROTA_STORE."""
    return str(values().get("STORE") or os.environ.get("ROTA_STORE") or "") or None


def store_alias() -> str | None:
    """The alias of the database that is Rota's store. None if Rota has a database of its own.

    Raises UsageError if the settings are ambiguous, because jobs in the wrong database would never run.
    """
    store = named_store()
    if store is not None and "DATABASE" not in values():
        return _alias_of(store)
    alias = values().get("DATABASE", DEFAULT_DB_ALIAS)
    if alias is None:
        if store is None:
            raise UsageError('ROTA["DATABASE"] is None, so Rota needs a database of its own: set ROTA["STORE"]')
        return None
    if not isinstance(alias, str) or alias not in connections:
        raise UsageError(f'ROTA["DATABASE"] is {quoted(alias)}: give an alias of DATABASES ({", ".join(connections)})')
    if connections[alias].vendor not in VENDORS:
        raise UsageError(
            f"Django's database {alias!r} is neither Postgres nor SQLite, so jobs cannot be part of its transactions: "
            'set ROTA["STORE"] to the URL of a store, and leave out ROTA["DATABASE"]'
        )
    return alias


def store_url(alias: str | None) -> str:
    """Returns the store's URL, for Rota's own connections. In tests, this is the URL of the test database."""
    store = named_store()
    if alias is not None and (store is None or is_for_tests(alias)):
        store = _url(connections[alias].vendor, connections[alias].settings_dict)
    if store is None:
        raise UsageError(f'the NAME of Django\'s database {alias!r} is empty or in memory: set it, or ROTA["STORE"]')
    return store


def alias_of_own(store: str) -> str | None:
    """The alias of the database that an `App` names as its store. None unless Django is certain to have it."""
    if (named := named_store()) is not None and _database_of(named) == _database_of(store):
        return store_alias()
    with suppress(UsageError):
        return _alias_of(store)
    return None


def is_file_of(alias: str, store: str) -> bool:
    """Whether a store is the file of one of Django's SQLite databases."""
    return _database_of(store) == _database_of(_url("sqlite", connections[alias].settings_dict) or "")


class _Database(NamedTuple):
    database: tuple[str, str]
    server: tuple[str, str] = ("", "")


def _alias_of(store: str) -> str | None:
    wanted, similar = _database_of(store), []
    for alias in sorted(connections, key=lambda each: each != DEFAULT_DB_ALIAS):
        url = _url(connections[alias].vendor, _configured(alias))
        if url is not None and (found := _database_of(url)).database == wanted.database:
            if found == wanted:
                return str(alias)
            similar.append(alias)
    if similar:
        raise UsageError(
            f"Rota's store has the same name as Django's database {similar[0]!r}, but another host or port: "
            f'set ROTA["DATABASE"] to {similar[0]!r} if both are the same database, or else to None'
        )
    return None


def _database_of(url: str) -> _Database:
    """Returns the database and the server that a URL points to, ignoring the user and the driver."""
    kind = url.partition("://")[0].partition("+")[0]
    if kind == "sqlite":
        return _Database((kind, str(Path(url.partition(":///")[2].partition("?")[0]).resolve())))
    try:
        parts = urlsplit(url)
        query = dict(parse_qsl(parts.query))
        host, port = query.get("host") or unquote(parts.hostname or ""), query.get("port") or str(parts.port or 5432)
    except ValueError:  # several hosts. Opening the store reports an invalid URL
        host, port = url, ""
    local = host in {"", "localhost", "127.0.0.1", "::1"} or host.startswith("/")
    name = unquote(url.partition("://")[2].partition("?")[0].partition("/")[2])
    return _Database(("postgresql" if kind == "postgres" else kind, name), ("" if local else host.lower(), port))


def _url(vendor: str, database: Mapping[str, Any]) -> str | None:
    """The URL of an entry of DATABASES. None if it cannot be a store."""
    name = str(database["NAME"] or "")
    if vendor not in VENDORS or name in {"", ":memory:"}:
        return None
    if vendor == "sqlite":
        if name.startswith("file:"):
            return f"sqlite:///{name}{'&' if '?' in name else '?'}uri=true"
        return f"sqlite:///{Path(name).resolve()}"
    query = {
        key: value for key, value in database["OPTIONS"].items() if key not in _NOT_FOR_LIBPQ and value is not None
    }
    query |= {key.lower(): database[key] for key in ("USER", "PASSWORD", "HOST", "PORT") if database[key]}
    if role := database["OPTIONS"].get("assume_role"):
        role = role.replace("\\", "\\\\").replace(" ", "\\ ")
        query["options"] = f"{query.get('options', '')} -c role={role}".strip()
    login = quote(str(query.pop("user", "")), safe="")
    if "password" in query:
        login += f":{quote(str(query.pop('password')), safe='')}"
    server = ""
    if (host := str(query.get("host", ""))) and not set(host) & set("/,:"):
        server = f"{query.pop('host')}:{query.pop('port')}" if "port" in query else query.pop("host")
    rest = f"?{urlencode(query, quote_via=quote)}" if query else ""
    return f"postgresql://{login}{'@' if login else ''}{server}/{quote(name, safe='')}{rest}"
