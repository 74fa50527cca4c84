"""Translates the options of a Postgres URL for libpq. Providers also write those of asyncpg, Prisma and node-postgres."""

from __future__ import annotations

import re
from urllib.parse import unquote

from psycopg import pq

MODES = ("disable", "allow", "prefer", "require", "verify-ca", "verify-full")
"""The values of `sslmode`, from weak to strong."""
_NAMED = {mode: mode for mode in MODES} | {"no-verify": "require", "required": "require"}
_TLS = {
    "sslmode": _NAMED,
    "ssl": _NAMED
    | {"true": "require", "1": "require", "false": "disable", "0": "disable"},  # libpq reads true like this
    "sslaccept": {"strict": "verify-full", "accept-invalid-certs": "require"},
}
"""The `sslmode` that each value of an option asks for."""
_FILES = {"sslca": "sslrootcert", "sslrootcert": "sslrootcert", "sslcert": "sslcert", "sslkey": "sslkey"}
_WITH_PORT = re.compile(r"([\w.-]+)(?::|%3[Aa])(\d+)")
_OF_OTHER_POOLS = {
    "pgbouncer",
    "connectionlimit",
    "pooltimeout",
    "statementcachesize",
    "preparedstatementcachesize",
    "supa",
}
"""Options for the connection pools of other clients. Rota sizes its own pools, and notices a pooler."""


def for_libpq(url: str) -> str:
    """Returns a URL that has only libpq's options. Raises ValueError, which names the option, if one has no equivalent."""
    base, _, query = url.partition("?")
    known = {option.keyword.decode() for option in pq.Conninfo.get_defaults()} | {"requiressl"}
    kept, modes = [], {}
    for pair in filter(None, query.split("&")):
        name, _, value = map(unquote, pair.partition("="))
        folded = re.sub("[_-]", "", name).lower()
        if folded in _TLS:
            modes[f"{name}={value}"] = _mode(folded, name, value)
        elif folded in _FILES:
            kept.append(f"{_FILES[folded]}={pair.partition('=')[2]}")
        elif name in known:
            kept.append(pair)
        elif folded in {"schema", "currentschema", "searchpath"}:
            if value != "public":
                raise ValueError(
                    f"Rota's tables are in the schema rota, whatever the option {name} says: leave it out. For the SQL of "
                    "handlers, write options=-csearch_path%3DNAME"
                )
        elif folded not in _OF_OTHER_POOLS:
            raise ValueError(f"Postgres has no connection option {name!r}: leave it out, or use libpq's name for it")
    kept = _with_joined_hosts(kept)
    if modes:
        strongest = max(modes.values(), key=MODES.index)
        if strongest != "disable" and "disable" in modes.values():
            raise ValueError(f"its options {' and '.join(modes)} contradict each other: keep one")
        kept.append(f"sslmode={strongest}")
    return f"{base}?{'&'.join(kept)}" if kept else base


def _with_joined_hosts(pairs: list[str]) -> list[str]:
    """SQLAlchemy writes `host=A:1&host=B:2` for libpq's `host=A,B&port=1,2`. libpq would keep only the last one."""
    hosts = [pair.removeprefix("host=") for pair in pairs if pair.startswith("host=")]
    if not any(with_ports := [_WITH_PORT.fullmatch(host) for host in hosts]):
        return pairs if len(hosts) < 2 else [*pairs, f"host={','.join(hosts)}"]
    port = next((pair.removeprefix("port=") for pair in pairs if pair.startswith("port=")), "5432")
    names, ports = zip(
        *(found.groups() if found else (host, port) for host, found in zip(hosts, with_ports, strict=True)), strict=True
    )
    return [*pairs, f"host={','.join(names)}", f"port={','.join(ports)}"]


def _mode(option: str, name: str, value: str) -> str:
    try:
        return _TLS[option][value.lower().replace("_", "-")]
    except KeyError:
        raise ValueError(f"{name}={value} is unknown: write sslmode=MODE, with one of {', '.join(MODES)}") from None
