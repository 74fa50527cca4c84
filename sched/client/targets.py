"""Tells a run, `JOB@TIME`, from a key that looks like one. This is a plan (`sched/client/plans.py`)."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any

from rota.sched.base.errors import NotFound
from rota.sched.base.ids import key_or_run, split_run
from rota.sched.model.job import JobRef

if TYPE_CHECKING:
    from collections.abc import Generator

    from rota.sched.store.protocol import Store
    from rota.sched.store.transaction import Transaction


def named(target: str | JobRef) -> str:
    """The text for a job that may be given as the result of `submit`."""
    return target.id if isinstance(target, JobRef) else target


def naming(store: Store, target: str) -> Generator[Transaction[Any], Any, tuple[str, str | None]]:
    """As `split_run`, but a text that is the key of a job stays whole."""
    if key_or_run(target):
        with suppress(NotFound):
            yield store.show(target, None, 1)
            return target, None
    return split_run(target)
