"""Statements for the memory of `rota apply` in the SQL store (`sched/store/common/apply.py`), which is kept among the keys."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import sqlalchemy as sa
from rota.sched.model.declared_schedules import DECLARED, FOR_EVER, NO_JOB
from rota.sched.model.job import FORMER
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.base import Base
from rota.sched.store.sql.primary import Delete, portions
from rota.sched.store.transaction import Query, Steps

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence


class DeclaredSchedules(Base):
    """The memory of `rota apply`."""

    def lock_declarations(self) -> Steps[None]:
        yield from self.lock_turns()

    def declarations(self, names: Sequence[str]) -> Steps[dict[str, str]]:
        return _read(t.key.c.request, DECLARED, names)

    def write_declarations(self, texts: Mapping[str, str]) -> Steps[None]:
        by_id = {t.key_id(name, DECLARED): text for name, text in texts.items()}
        for ids in portions(by_id):
            yield Query(Delete(t.key).where(t.key.c.id.in_(ids)))
        rows = [{"id": id_, "job_id": NO_JOB, "request": text, "until": FOR_EVER} for id_, text in by_id.items()]
        yield Query(sa.insert(t.key), rows)

    def former_jobs(self, names: Sequence[str]) -> Steps[dict[str, str]]:
        return _read(t.key.c.job_id, FORMER, names)

    def end_schedule(self, job_id: str, why: str) -> Steps[bool]:
        return (yield from self.cancel_job(job_id, why, (yield from self.now())))


def _read(column: sa.Column[Any], scope: str, names: Sequence[str]) -> Steps[dict[str, str]]:
    by_id = {t.key_id(name, scope): name for name in names}
    found: dict[str, str] = {}
    for ids in portions(by_id):
        rows = yield Query(sa.select(t.key.c.id, column).where(t.key.c.id.in_(ids)))
        found |= {by_id[id_]: value for id_, value in rows}
    return found
