"""`rota.web.events` sends a stream as server-sent events. tests/integration/workers has the test with uvicorn and a browser."""

import json
import re
import subprocess
import sys
from uuid import UUID

import pytest
import rota
from fastapi import FastAPI, Request
from fastapi.testclient import TestClient
from rota import App, Cancel, Context, NoRetry, UsageError, every
from rota.sched.base.errors import StoreFault
from rota.sched.base.ids import new_job_id
from rota.sched.client import default
from rota.testing import Sandbox

app, api = App("chat"), FastAPI()
WORDS = ["one", "two\n\nid: 99\rdata: \u2028", {"three": None}]


@app.handler
def talks(ctx: Context) -> str:
    for word in WORDS:
        ctx.emit(word)
    return "done"


@app.handler
def silent() -> None: ...


@app.handler
def fails(ctx: Context, how: str) -> None:
    ctx.emit(ctx.attempt)
    raise {"retry": OSError, "dead": NoRetry, "cancelled": Cancel}[how]("db.internal has refused")


@api.get("/jobs/{job}")
async def follow(job: str, request: Request):
    return await rota.web.events(app, job, request)


@pytest.fixture
def sandbox():
    with Sandbox(app) as sandbox:
        yield sandbox


def get(job, last=None):
    with TestClient(api) as http:
        return http.get(f"/jobs/{job}", headers={} if last is None else {"Last-Event-ID": str(last)})


def events(response):
    assert (response.status_code, response.headers["content-type"]) == (200, "text/event-stream; charset=utf-8")
    found = re.findall(r"^id: (\d+)\nevent: (\w+)\ndata: (.*)\n\n", response.text, re.MULTILINE)
    return [(int(offset), kind, json.loads(data)) for offset, kind, data in found]


def ran(sandbox, call, **options):
    job = sandbox.client.submit(call, **options)
    sandbox.run_due()
    return job.id


def test_a_browser_gets_each_item_once_and_no_proxy_holds_it_back(sandbox):
    job = ran(sandbox, talks.call())
    items = events(response := get(job))
    end = {"outcome": "succeeded", "result": "done"}
    assert [item[1:] for item in items] == [*(("value", word) for word in WORDS), ("end", end)]
    assert (response.headers["x-accel-buffering"], response.headers["cache-control"]) == (
        "no",
        "no-store, no-transform",
    )
    assert events(get(job, "")) == items
    assert events(get(job, items[1][0])) == items[2:]
    assert events(get(job, 10**17)) == items[-1:]


@pytest.mark.parametrize("handler", [talks, silent])
def test_a_browser_that_has_the_end_is_told_to_stop(sandbox, handler):
    job = ran(sandbox, handler.call())
    assert get(job, events(get(job))[-1][0]).status_code == 204


@pytest.mark.parametrize("how", ["dead", "cancelled"])
def test_an_end_does_not_show_its_reason(sandbox, how):
    assert events(get(ran(sandbox, fails.call(how))))[-1][1:] == ("end", {"outcome": how, "result": None})


def test_a_browser_that_reconnects_gets_the_reset_of_what_it_has_seen(sandbox):
    job = ran(sandbox, fails.call("retry"), retry={"attempts": 2})
    (seen,) = sandbox.client.stream(job, follow=False)
    sandbox.advance("1h")
    items = [item[1:] for item in events(get(job, seen.offset))]
    assert items == [("reset", [seen.offset]), ("value", 2), ("end", {"outcome": "dead", "result": None})]


def test_only_the_full_id_of_a_job_or_a_run_is_found(sandbox):
    job = ran(sandbox, talks.call(), key="invoice-7")
    schedule = sandbox.client.submit(talks.call(), every("1h"), name="hourly").id
    sandbox.advance("61m")
    tick = sandbox.client.get(schedule).history[0]["scheduled_for"]
    assert events(get(f"{schedule}@{tick}")) == events(get(job)) == events(get(UUID(job).hex.upper()))
    wrong = [new_job_id(), "invoice-7", job[:18], "%00", "%20", "x" * 300, schedule, f"hourly@{tick}"]
    for name in (*wrong, f"{job}@noon", f"{job}@%00", f"{job}@2001-01-01T00:00:00Z"):
        assert ((response := get(name)).status_code, response.text) == (404, "no job has this id"), name


@pytest.mark.parametrize("last", ["x", "-1", "1.5", "9" * 19])
def test_a_last_id_that_is_no_offset_is_refused(sandbox, last):
    response = get(ran(sandbox, talks.call()), last)
    assert (response.status_code, last in response.text) == (400, True)


def test_an_unreachable_store_is_logged_and_the_browser_tries_again(monkeypatch, tmp_path, caplog):
    monkeypatch.setenv("ROTA_STORE", f"sqlite:///{tmp_path}/missing/jobs.db")
    try:
        response = get(new_job_id())
    finally:
        default.close()
    assert (events(response), response.text) == ([], "retry: 3000\n")
    assert "unable to open database file" in caplog.text


def test_a_failure_in_the_middle_ends_the_response_without_its_error(sandbox, monkeypatch):
    job, store = ran(sandbox, talks.call()), sandbox.client.store
    pages = [store.stream_pages] * 2

    def read(*args):
        if not pages:
            raise StoreFault("db.internal has refused")
        return pages.pop()(*args)

    monkeypatch.setattr(store, "stream_pages", read)
    response = get(job)
    assert [value for _, _, value in events(response)] == WORDS
    assert "internal" not in response.text


async def test_the_wrong_app_or_request_is_refused():
    with pytest.raises(UsageError, match=r"FastAPI.*give the rota\.App"):
        await rota.web.events(api, new_job_id(), Request({"type": "http"}))
    with pytest.raises(UsageError, match="request is None"):
        await rota.web.events(app, new_job_id(), None)


def test_it_needs_only_an_import_of_rota_and_nothing_of_the_console():
    code = "import sys, rota; rota.web.events, rota.web.respond; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-P", "-c", code], text=True).split()
    assert not {"jinja2", "uvicorn", "rota.cli.web"} & {*loaded}


@api.get("/own/{job}")
async def follow_own(job: str, request: Request):
    return await rota.web.events(app, job, request, tenant=request.headers.get("tenant"))


def test_a_tenant_gets_only_its_own_streams(sandbox):
    own, *others = (ran(sandbox, talks.call(), tenant=tenant) for tenant in ("acme", "globex", None))
    with TestClient(api, headers={"tenant": "acme"}) as http:
        assert len(events(http.get(f"/own/{own}"))) == len(WORDS) + 1
        answers = [http.get(f"/own/{job}") for job in (*others, new_job_id())]
    assert {(each.status_code, each.text) for each in answers} == {(404, "no job has this id")}
    with TestClient(api) as http, pytest.raises(UsageError, match="tenant None is not a name"):
        http.get(f"/own/{own}")  # a visitor without a tenant must not get all tenants
