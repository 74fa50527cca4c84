"""The versions of the schema that this release can use (docs/guides/upgrading.md).

A version has four digits, and the first two are its series. Each release that changes the schema starts a series: 0101
and 0102 belong to one release, 0201 to a later one. Migrations keep the code of the previous series working. So a
release knows that it can use the next series, although that does not exist yet. A migration that breaks older code
skips a series, so that older releases refuse the schema.
"""

from rota.sched.base.errors import NotMigrated
lazy from rota.sched.base.version import __version__

LATEST = "0902"
"""The last migration in this package."""

REQUIRED = "0902"
"""The oldest schema on which this release runs."""

STOP = "0901"
"""The last migration that breaks earlier releases, so that all schedulers and workers have to stop before it runs."""

VERSION = "select version_num from rota.migration"


def series(version: str) -> int:
    """The number that the migrations of one release share."""
    return int(version[:2])


def mismatch(version: str) -> tuple[str, str] | None:
    """The reason why this release cannot use a schema, and the remedy. None if it can."""
    if version < REQUIRED:
        return f"too old for version {__version__}", "run `rota migrate`"
    if version > f"{series(LATEST) + 1:02}99":
        return f"too new for version {__version__}", "upgrade Rota on this host: a newer version has migrated the store"
    return None


def require(version: str) -> None:
    """Raises NotMigrated unless this release can use the schema."""
    if found := mismatch(version):
        reason, remedy = found
        error = NotMigrated(f"the store has schema {version}, which is {reason}; {remedy}")
        error.schema = version
        raise error
