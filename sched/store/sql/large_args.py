"""Large arguments in the SQL store.

Statements that read many rows replace large arguments by a placeholder. Such a row must not be written back, because
the placeholder would overwrite its arguments.
"""

from collections.abc import Iterable
from typing import Any

import sqlalchemy as sa
from rota.sched.base.errors import Refused
from rota.sched.base.sizes import LARGE, LEFT_OUT_JSON
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.drivers import MYSQL
from rota.sched.store.transaction import Queries, Query

_REST = 1024 * 1024
"""The room in a statement for the rest of a row: its errors, its result, and what `on_dead` adds."""


def brief(columns: Iterable[Any]) -> list[Any]:
    """These columns, with the placeholder LEFT_OUT_JSON instead of large arguments."""
    return [
        sa.case((sa.func.length(each) > LARGE, LEFT_OUT_JSON), else_=each).label("args")
        if each.name == "args"
        else each
        for each in columns
    ]


def args_of(row: Any, *, job: bool = False) -> Queries[str]:
    """The whole arguments of a job's or a run's row."""
    if row.args != LEFT_OUT_JSON:
        return str(row.args)
    j, r, job_id = t.job.c, t.run.c, row.id if job else row.job_id
    found = (yield Query(sa.select(j.args).where(j.id == job_id))) if job else []
    found = found or (yield Query(sa.select(r.args).where(r.job_id == job_id, r.scheduled_for == row.scheduled_for)))
    return str(found[0][0]) if found else LEFT_OUT_JSON


def check_packet(dialect: str, texts: Iterable[str]) -> Queries[None]:
    """Raises Refused for arguments that may exceed `max_allowed_packet` in a later statement.

    Schedulers turn many due jobs into runs in one transaction, and one such job would make it fail for all.
    """
    if dialect in MYSQL and (large := [text for text in texts if len(text) > LARGE]):
        need = _REST + max(len(text.encode()) + sum(map(text.count, "\"'\\")) for text in large)
        ((allowed,),) = yield Query(sa.text("select @@max_allowed_packet"))
        if need > allowed:
            raise Refused(
                f"these args need statements of {need} bytes, but max_allowed_packet of the store is {allowed}: raise it "
                "to 64M, or store the data elsewhere and pass a reference"
            )
