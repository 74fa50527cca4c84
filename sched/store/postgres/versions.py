"""The versions of the schema that this release can use (docs/guides/upgrading.md).

A version has four digits, and the first two are its series. A release accepts its own series and the next one. So each
release that changes the schema skips a series, and earlier releases refuse its schema: 0901 follows 0712.

SQL functions have no versions. The store records a digest of their files, and the release that has applied them.
"""

import re
from functools import cache
from pathlib import Path
from typing import NamedTuple
lazy import hashlib

from rota.sched.base.errors import NotMigrated
lazy from rota.sched.base.version import __version__

MIGRATIONS = {path.name[:4]: path for path in sorted(Path(__file__).with_name("migrations").glob("[0-9]*.sql"))}
"""The file of each migration, by the version that it leads to."""

FUNCTIONS = {path.stem: path for path in sorted(Path(__file__).with_name("functions").glob("[a-z]*.sql"))}
"""The file of each SQL function, by its name."""

LATEST = max(MIGRATIONS)
"""The last migration in this package, and the oldest schema on which this release runs."""

VERSION = "select version_num from rota.migration"

SCHEMA = "select version_num, to_jsonb(m) ->> 'functions', to_jsonb(m) ->> 'release' from rota.migration m"
"""Returns a `Schema`. It reads two columns through JSON, because the schemas before 0.8 lack them."""


class Schema(NamedTuple):
    """The last migration that a store has had, the digest of its functions, and the release that has applied them."""

    version: str
    functions: str | None = None
    release: str | None = None


@cache
def digest() -> str:
    """Identifies the text of this release's functions."""
    return hashlib.sha256("".join(path.read_text("utf-8") for path in FUNCTIONS.values()).encode()).hexdigest()


def is_outdated(schema: Schema) -> bool:
    """Whether `rota migrate` would change the schema. It keeps the functions of a later release."""
    if schema.version != LATEST:
        return schema.version < LATEST
    return schema.functions != digest() and _numbers(schema.release or "") <= _numbers(__version__)


def _numbers(release: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", release)[:3]]


def series(version: str) -> int:
    """The number that the migrations of one release share."""
    return int(version[:2])


def mismatch(schema: Schema) -> tuple[str, str] | None:
    """The reason why this release cannot use a schema, and the remedy. None if it can."""
    if is_outdated(schema):
        detail = " in its SQL functions" if schema.version == LATEST else ""
        return f"too old for version {__version__}{detail}", "run `rota migrate`"
    if schema.version > f"{series(LATEST) + 1:02}99":
        return f"too new for version {__version__}", "upgrade Rota on this host: a newer version has migrated the store"
    return None


def require(schema: Schema) -> None:
    """Raises NotMigrated unless this release can use the schema."""
    if found := mismatch(schema):
        reason, remedy = found
        error = NotMigrated(f"the store has schema {schema.version}, which is {reason}; {remedy}")
        error.schema = schema.version
        raise error
