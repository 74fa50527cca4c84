"""Django's sandbox undoes the requests of a transaction that rolls back, in every table that they have changed."""

import pytest
import sqlalchemy as sa
from rota import App, Context
from rota.sched.store.sql import tables, undo_log
from rota.sched.store.transaction import Query, transaction
from rota.testing import Sandbox

app = App("shop")


@app.handler
def approval(ctx: Context) -> None:
    ctx.step("price", int)
    ctx.wait_for("approved")


@transaction()
def select(statement):
    return [tuple(row) for row in (yield Query(statement))]


@pytest.mark.tier("rest")
@pytest.mark.parametrize(
    "request_",
    [
        lambda client, job: client.submit(approval.call(), order_key="a"),
        lambda client, job: client.submit(approval.call(), order_key="b"),
        lambda client, job: client.signal(job, "approved", True),
        lambda client, job: client.cancel(job),
    ],
    ids=["behind-a-job", "new-order-key", "signal", "cancel"],
)
def test_an_undone_request_leaves_no_trace(request_):
    with Sandbox(app) as box:
        client = box.client
        job = client.submit(approval.call(), order_key="a").id
        box.run_due()
        client.run(undo_log.install())

        def contents():
            stored = [table for table in tables.metadata.sorted_tables if table is not tables.number]
            return {table.name: sorted(client.run(select(sa.select(table)))) for table in stored}

        before = contents()
        request_(client, job)
        assert contents() != before
        log = client.run(select(sa.text("select statement from rota_undo order by rowid")))
        client.run(undo_log.undo([statement for (statement,) in log]))
        assert contents() == before
