"""The store's interface, the values that it takes and returns, and `open_store`, which opens a store by its URL."""

from importlib import import_module
from importlib.metadata import entry_points

from rota.sched.base.errors import UsageError
from rota.sched.base.extras import find_plugin
from rota.sched.base.garbage import uncollected
from rota.sched.base.urls import shown
lazy from rota.sched.store.protocol import Store

ENTRY_POINTS = "rota.stores"
"""The entry point group of stores. An entry point is named after the URL's scheme, and takes the URL."""
_NEAR = {"postg": "postgresql", "pgsql": "postgresql", "mysql": "mysql", "mariadb": "mariadb", "sqlite": "sqlite"}
"""Parts of other programs' schemes, such as `jdbc:postgresql` and `mysql2`, each with Rota's scheme."""
_POSTGRES = dict.fromkeys(("postgresql", "postgres"), "rota.sched.store.postgres.store")
"""The module of each Postgres scheme.

Importing it directly saves the search for an entry point, which reads a file of every installed package.
"""


def open_store(url: str, direct: str = "") -> Store:
    """The store at `url`. Does not connect yet. Raises UsageError if no store supports the URL's scheme.

    direct: the setting `store_direct`, which only Postgres uses. Default: ROTA_STORE_DIRECT.
    """
    if not isinstance(url, str):
        raise UsageError(
            f"the store's URL is {shown(url)}: give text such as postgresql://USER:PASSWORD@HOST:PORT/DATABASE"
        )
    scheme = url.partition("://")[0].partition("+")[0] if "://" in url else ""
    with uncollected():
        postgres = scheme in _POSTGRES
        kind = import_module(_POSTGRES[scheme]).PostgresStore if postgres else find_plugin(ENTRY_POINTS, scheme)
    if kind is not None:
        store: Store = kind(url, direct) if postgres else kind(url)
        return store
    known = ", ".join(sorted(entry.name for entry in entry_points(group=ENTRY_POINTS)))
    near = [own for start, own in _NEAR.items() if "://" in url and start in url.partition("://")[0].lower()]
    raise UsageError(
        f"no store supports the URL scheme {scheme!r}: use postgresql://USER:PASSWORD@HOST:PORT/DATABASE or another of "
        f"{known}, and check ROTA_STORE or --store" + (f". Begin the URL with {near[0]}://" if near else "")
    )
