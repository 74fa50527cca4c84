"""Submits without a client, and what a job inherits from hooks and from the run that submits it."""

import asyncio
import copy
import dataclasses
import os
import pickle
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar

import pytest
from rota import App, Call, Client, Context, Retry, Submission, Unreachable, UsageError, after, every
from rota.sched.client import default
from rota.sched.store import open_store
from rota.testing import Sandbox

from tests import forks

pytestmark = pytest.mark.tier("rest")

request_id = ContextVar("request_id", default=None)


def shop(**options):
    app = App("shop", **options)

    @app.handler
    def note(ctx: Context, n: int = 0):
        return [ctx.tenant, dict(ctx.meta)]

    return app, note


@pytest.fixture
def stores(tmp_path, monkeypatch):
    """Two migrated stores. The first is in ROTA_STORE."""
    urls = [f"sqlite:///{tmp_path}/{name}.db" for name in "ab"]
    for url in urls:
        store = open_store(url)
        store.migrate()
        store.close()
    monkeypatch.setattr(default, "_process", default._Process())
    monkeypatch.setenv("ROTA_STORE", urls[0])
    yield urls
    default.close()


def stored(url):
    with Client.open(url) as client:
        return len(list(client.jobs()))


def test_a_copy_of_a_call_goes_to_the_same_store_with_the_same_type_of_result(stores):
    call = shop(store=stores[1])[1].call(1)
    copies = [copy.copy(call), copy.deepcopy(call), dataclasses.replace(call), pickle.loads(pickle.dumps(call))]
    assert [(each, copy.deepcopy(each.submit()).returns) for each in copies] == [(call, call.returns)] * 4
    assert [stored(url) for url in stores] == [0, 4]


def test_a_pickled_call_finds_its_app_in_another_process_or_is_refused(stores, tmp_path):
    source = f"import rota\napp = rota.App('far', store={stores[1]!r})\n@app.handler\ndef pay(): ...\n"
    (tmp_path / "far.py").write_text(source)

    def python(code):
        return forks.run([forks.PYTHON, "-c", f"import pickle; {code}"], cwd=tmp_path)

    python("import far; open('call', 'wb').write(pickle.dumps(far.pay.call()))")
    assert python(load := "pickle.load(open('call', 'rb')).submit()").returncode == 0
    (tmp_path / "far.py").unlink()
    assert "import that app before" in python(load).stderr
    assert [stored(url) for url in stores] == [0, 1]


def test_a_call_goes_to_the_store_of_its_app_or_else_to_that_of_the_environment(stores):
    first = shop()[1].call(1).submit(after("5m"), key="k")
    assert Call("note", {"n": 1}, "shop").submit(after("5m"), key="k").id == first.id
    shop(store=stores[1])[1].call().submit()
    shop(store=lambda: stores[1])[1].call().submit()
    assert [stored(url) for url in stores] == [1, 2]


@pytest.mark.parametrize(
    ("store", "remedy"),
    [(None, "set ROTA_STORE"), ("", "give a URL"), (lambda: None, "give a URL")],
    ids=["none", "empty", "function"],
)
def test_without_a_store_the_error_has_the_remedy(stores, monkeypatch, store, remedy):
    if store is None:
        monkeypatch.delenv("ROTA_STORE")
    with pytest.raises(UsageError, match=remedy):
        shop(store=store)[1].call().submit()


def test_threads_and_event_loops_share_one_client(stores):
    app, note = shop()

    async def three():
        await asyncio.gather(note.call().asubmit(), note.call().asubmit(), app.async_client.submit(note.call()))

    with ThreadPoolExecutor(8) as threads:
        list(threads.map(lambda n: asyncio.run(three()) if n % 2 else note.call().submit(), range(16)))
    assert stored(stores[0]) == 32
    assert app.client is shop()[0].client


FORKS = """
import asyncio, os
from rota import Call
call = Call("note", {}, "shop")
call.submit(), asyncio.run(call.asubmit())
child = os.fork()
call.submit(), asyncio.run(call.asubmit())
if not child:
    os._exit(0)
assert os.waitpid(child, 0)[1] == 0
call.submit()
"""


def test_a_forked_process_submits_on_a_connection_of_its_own(store_url, tmp_path):
    store = open_store(store_url)
    store.migrate()
    store.close()
    command = [sys.executable, "-W", "error::ResourceWarning", "-c", FORKS]
    done = subprocess.run(
        command, env={**os.environ, "ROTA_STORE": store_url}, cwd=tmp_path, capture_output=True, timeout=120, check=True
    )
    assert b"ResourceWarning" not in done.stderr
    assert stored(store_url) == 7


def test_a_sandbox_gets_the_jobs_of_all_apps_and_threads_until_it_is_closed(stores):
    app, note = shop(store=stores[1])
    with Sandbox(app) as sandbox:
        thread = threading.Thread(target=note.call().submit)
        thread.start()
        thread.join()
        asyncio.run(shop()[1].call().asubmit())
        job = asyncio.run(sandbox.async_client.submit(note.call()))
        assert len(sandbox.run_due()) == 3
        assert asyncio.run(app.async_client.wait(job)) == [None, {}]
    note.call().submit()
    assert [stored(url) for url in stores] == [0, 1]


def test_a_sandbox_whose_hook_fails_takes_no_jobs(stores):
    app, note = shop()

    @app.around_worker
    def broken():
        raise OSError
        yield

    with pytest.raises(OSError):  # noqa: PT011
        Sandbox(app)
    note.call().submit()
    assert stored(stores[0]) == 1


@pytest.mark.parametrize("count", [0, 3, 1001])
def test_inside_a_handler_jobs_belong_to_its_transaction(count):
    app, note = shop()

    @app.handler(retry=Retry(base=1))
    def parent(ctx: Context):
        with ctx.transaction():
            note.call().submit(after("1d"))
            assert len(ctx.submit_many((note.call(n), after("1d")) for n in range(count))) == count
            assert ctx.attempt == 2

    @app.handler(retry=Retry(base=1))
    async def aparent(ctx: Context):
        async with ctx.transaction():
            await note.call().asubmit(after("1d"))
            await ctx.asubmit_many((note.call(n), after("1d")) for n in range(count))
            assert ctx.attempt == 2

    with Sandbox(app) as sandbox:
        sandbox.client.submit_many([parent.call(), aparent.call()])
        assert sorted(run.outcome for run in sandbox.advance("1m")) == ["retry", "retry", "succeeded", "succeeded"]
        assert len(list(sandbox.client.jobs())) == 2 * (count + 1)


@pytest.mark.parametrize(("inherit", "tenant"), [(False, None), (True, "acme")])
def test_children_inherit_meta_and_if_the_app_says_so_the_tenant(inherit, tenant):
    app, note = shop(inherit_tenant=inherit)

    @app.handler
    def parent(ctx: Context):
        note.call(0).submit()
        ctx.submit_many([note.call(1), note.call(2), Submission(note.call(3), tenant=None)])
        app.client.submit(note.call(4))
        with ThreadPoolExecutor() as thread:
            thread.submit(ctx.submit, note.call(5)).result()
        ctx.follow(note.call(6), tenant="other", meta={"step": 2})

    with Sandbox(app) as sandbox:
        parent.call().submit(tenant="acme", meta={"user": 7})
        found = {run.args["n"]: run.result for run in sandbox.run_due()[1:]}
        note.call().submit()
        assert sandbox.run_due()[0].result == [None, {}]
    assert found == {
        **{n: [tenant, {"user": 7}] for n in (0, 1, 2, 4, 5)},
        3: [None, {"user": 7}],
        6: ["other", {"user": 7, "step": 2}],
    }


def test_a_hook_carries_context_to_the_run_but_is_no_part_of_the_request():
    app, note = shop()
    app.on_submit(lambda call: {"request": request_id.get(), "n": call.args.get("n")})
    with Sandbox(app) as sandbox:
        request_id.set("a")
        first = note.call(1).submit(key="k")
        request_id.set("b")
        assert note.call(1).submit(key="k").id == first.id
        sandbox.client.submit_many([note.call(2), note.call(3)])
        sandbox.client.update(first.id, timeout="1m")
        note.call(4).submit(every("1h"))
        found = {run.args["n"]: run.result[1] for run in sandbox.advance("1h")}
    assert found == {1: {"request": "a", "n": 1}, 2: {"request": "b", "n": 2}, 3: {"request": "b", "n": 3}, 4: {}}


@pytest.mark.parametrize(
    ("value", "message"),
    [("7f3a", "give a dict"), ({"at": object}, "hook"), ({1: 2}, "hook"), ({"a": "x" * 5000}, "limit is 4096")],
    ids=["text", "not-json", "key", "long"],
)
def test_a_hook_with_a_wrong_result_stores_nothing(value, message):
    app, note = shop()
    app.on_submit(lambda _: value)
    with Sandbox(app) as sandbox:
        with pytest.raises(UsageError, match=message):
            note.call().submit()
        assert sandbox.run_due() == []


def test_wrong_hooks_and_meta_for_a_schedule_are_refused():
    app, note = shop()

    async def later(call): ...

    for hook, message in ((later, "not a plain function"), (lambda: None, "receives call")):
        with pytest.raises(UsageError, match=message):
            app.on_submit(hook)
    with pytest.raises(UsageError, match="for jobs that run once"):
        app.schedule("s", note.call(), every("1h"), meta={"a": 1})


@pytest.mark.parametrize(
    ("retry", "expected"),
    [(None, [False, False, True]), ({"attempts": 1}, [True]), ({"retry_for": 0.000_001}, [True])],
    ids=["handler", "job", "retry_for"],
)
def test_a_handler_knows_its_last_attempt(retry, expected):
    app, seen = App("shop"), []

    @app.handler(retry=Retry(attempts=3))
    def fail(ctx: Context):
        seen.append(ctx.is_last_attempt)
        raise OSError

    with Sandbox(app) as sandbox:
        fail.call().submit(retry=retry)
        assert sandbox.advance("1d")[-1].outcome == "dead"
    assert seen == expected


def test_an_async_request_waits_in_line_no_longer_than_its_time_limit(stores):
    with Client.open(stores[0], timeout=0.01) as client:
        awaited = default.Clients.of(client).awaited

        async def five():
            return await asyncio.gather(
                *(awaited.submit(Call("note", {}, "shop")) for _ in range(5)), return_exceptions=True
            )

        with client._connection._own.get()[1]:  # a request of another thread hangs
            errors = asyncio.run(five())
    assert [type(error) for error in errors] == [Unreachable] * 5
    assert stored(stores[0]) == 0


def test_a_worker_warns_if_its_app_submits_to_another_store(stores, caplog):
    for own in (None, stores[0], stores[1]):
        default.use_store(stores[0], shop(store=own)[0])
    (record,) = caplog.records
    assert f"app shop submits its jobs to {stores[1]}, but this worker" in record.message


def test_a_sandbox_refuses_what_cannot_be_a_connection():
    app, note = shop()
    with Sandbox(app), pytest.raises(UsageError, match=r"connection is a builtins\.str"):
        note.call().submit(connection="db")
