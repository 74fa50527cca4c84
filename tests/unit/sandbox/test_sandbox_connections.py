"""Code that submits with `connection=` works in a sandbox, whichever database the test gives it."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from unittest.mock import AsyncMock, Mock

import pytest
import sqlalchemy as sa
from rota import App, Conflict, UsageError, after
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

pytestmark = pytest.mark.tier("rest")

app = App("mail")


@app.handler
def send(n: int) -> None: ...


@pytest.fixture
def rota_app():
    return app


@pytest.fixture(params=["own", "other"])
def url(request, rota_sandbox, tmp_path):
    return rota_sandbox.url if request.param == "own" else f"sqlite:///{tmp_path}/app.db"


@pytest.fixture(params=["session", "connection"])
def caller(request, url):
    engine = sa.create_engine(url, poolclass=sa.NullPool)
    sa.event.listen(engine, "begin", lambda connection: connection.exec_driver_sql("begin"))  # for savepoints
    with Session(engine) if request.param == "session" else engine.connect() as caller:
        yield caller


def sent(sandbox):
    return sorted(run.args["n"] for run in sandbox.advance("1d"))


def test_a_job_exists_if_and_only_if_the_transaction_commits(rota_sandbox, caller):
    send.call(1).submit(connection=caller)
    caller.rollback()
    job = send.call(2).submit(connection=caller)
    caller.commit()
    send.call(3).submit(connection=caller)
    caller.close()
    assert [run.job_id for run in rota_sandbox.run_due()] == [job.id]


def test_savepoints_keep_or_drop_their_jobs(rota_sandbox, caller):
    for n, end in enumerate(("rollback", "commit", "rollback")):
        savepoint = caller.begin_nested()
        send.call(n).submit(connection=caller)
        getattr(savepoint, end)()
    caller.commit()
    assert sent(rota_sandbox) == [1]


def test_a_request_sees_the_earlier_ones_of_its_transaction(rota_sandbox, caller):
    first = send.call(1).submit(after("1h"), key="a", connection=caller)
    assert send.call(1).submit(after("1h"), key="a", connection=caller).id == first.id
    with pytest.raises(Conflict):
        send.call(2).submit(key="a", connection=caller)
    send.call(3).submit(key="b", connection=caller)
    app.client.update("a", args={"n": 4}, connection=caller)
    assert app.client.cancel("a", dry_run=True, connection=caller).job
    assert app.client.cancel(arg={"n": 3}, connection=caller).job
    caller.commit()
    assert sent(rota_sandbox) == [4]


async def test_an_async_session_works_too(rota_sandbox, url):
    engine = create_async_engine(url.replace("sqlite:", "sqlite+aiosqlite:"), poolclass=sa.NullPool)
    async with AsyncSession(engine) as session:
        await send.call(1).asubmit(connection=session)
        await session.rollback()
        await send.call(2).asubmit(connection=session)
        await session.commit()
        with pytest.raises(UsageError, match="asubmit"):
            send.call(3).submit(connection=session)
    assert sent(rota_sandbox) == [2]


async def test_a_mock_or_a_bare_connection_to_another_database_stores_the_job_at_once(rota_sandbox):
    send.call(1).submit(connection=Mock(spec=Session))
    await send.call(2).asubmit(connection=AsyncMock(spec=AsyncSession))
    with closing(sqlite3.connect(":memory:")) as other:
        send.call(3).submit(connection=other)
    assert sent(rota_sandbox) == [1, 2, 3]
