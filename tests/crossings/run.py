"""Run both state machines on one seed after the other: `make crossings MINUTES=30 SEED=7 STORE=postgres` (all optional).

The first finding ends the run, and prints its steps and the command that repeats it.
"""

from __future__ import annotations

import argparse
import itertools
import os
import secrets
import sys
import tempfile
import time
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

sys.path.append(str(Path(__file__).resolve().parents[2]))  # last, or `sched` would hide the standard library's

from rota.sched.store import open_store
from servers.databases import create_database, drop_database

from tests.crossings import machine, relatives
from tests.crossings.model import Finding

if TYPE_CHECKING:
    from collections.abc import Iterator


@contextmanager
def sqlite() -> Iterator[str]:
    with tempfile.TemporaryDirectory(prefix="rota-crossings-") as folder:
        yield f"sqlite:///{folder}/jobs.db"


@contextmanager
def postgres() -> Iterator[str]:
    server, name = os.environ["ROTA_TEST_STORE"], f"rota_crossings_{secrets.token_hex(4)}"
    url = create_database(server, name)
    try:
        with closing(open_store(url)) as store:
            store.migrate()
        yield url
    finally:
        drop_database(server, name)


STORES = {"sqlite": sqlite, "postgres": postgres}
MACHINES = {"machine": machine.cross, "relatives": relatives.cross}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=2.0, help="0 runs one seed")
    parser.add_argument("--seed", type=int, default=secrets.randbelow(10**9), help="the first seed")
    parser.add_argument("--store", choices=STORES, help="default: all")
    options = parser.parse_args()
    end = time.monotonic() + 60 * options.minutes
    for seed in itertools.count(options.seed):
        for name, each in itertools.product([options.store] if options.store else STORES, MACHINES):
            try:
                with STORES[name]() as url:
                    events = MACHINES[each](url, seed)
            except Finding as finding:
                print(finding)
                return 1
            print(f"seed {seed} of {each} on {name}: no finding in {len(events)} events", flush=True)
        if time.monotonic() >= end:
            break
    return 0


if __name__ == "__main__":
    sys.exit(main())
