"""Remembers what an AMQP command has done, so that a copy of its message does not do it again.

Like the receipt of a start signal, a command's receipt is a row among the job keys, and expires as they do.
A store without start signals keeps no receipts.
"""

import hashlib
import json
from typing import Any

from rota.sched.base.ids import new_job_id
from rota.sched.model.job import NewJob
from rota.sched.timing.schedule import Once
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries


def lock_receipt(store: Store, command: str | None) -> Queries[list[Any] | None]:
    """Locks the receipt of the command with this id. Returns its values, or None if it has none."""
    if command is None:
        return None
    yield from store.reserve_keys([_row(command)])
    known = yield from store.read_key(_row(command))
    return json.loads(known[1]) if known else None


def write_receipt(store: Store, command: str | None, *values: object) -> Queries[None]:
    """Writes a locked receipt. The values take the place of a request's hash, so their JSON has to fit 64 characters."""
    if command is not None:
        yield from store.write_key(_row(command, json.dumps(values).rjust(64)))


def _row(command: str, request: str = "") -> NewJob:
    key = hashlib.sha256(ascii(command).encode()).hexdigest()
    return NewJob(new_job_id(), "", "", "", Once(), request, key=key, scope="receipts of commands")
