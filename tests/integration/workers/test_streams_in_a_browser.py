"""`rota.web.events` under a real uvicorn, with the page of the guide in a real browser."""

import http.client
import re
import socket
from pathlib import Path

import pytest
from rota import Client
from rota.sched.model.job import Call

from tests.browser import open_browser
from tests.integration.deployment.test_running import site
from tests.waiting import BOUND

__all__ = ["site"]
GUIDE = (Path(__file__).parents[3] / "docs/guides/streams.md").read_text(encoding="utf-8")
WEB = """
from contextlib import asynccontextmanager

import rota
from fastapi import FastAPI, Request
from fastapi.responses import FileResponse
from rota.sched.client import browser_stream

browser_stream.SECONDS = 0.5
app = rota.App("builds")


@app.handler
def build(ctx: rota.Context) -> None:
    ctx.emit("started")
    ctx.wait_for("go", timeout="1h")
    ctx.emit("finished")


@asynccontextmanager
async def lifespan(api):
    async with app.running():
        yield


api = FastAPI(lifespan=lifespan)
api.get("/")(lambda: FileResponse("index.html"))


@api.get("/builds/{job}")
async def follow(job: str, request: Request):
    return await rota.web.events(app, job, request)
"""


@pytest.mark.tier("long")
@pytest.mark.xdist_group("browser")
def test_a_browser_follows_a_run_across_responses_and_an_open_stream_lets_uvicorn_stop(site):
    script = re.search(r"```js\n(.*?)```", GUIDE, re.DOTALL)[1].replace("source.close();", "")
    page = f'<pre id="output"></pre><p id="state"></p><script>const job = location.hash.slice(1); {script}</script>'
    (site.logs / "index.html").write_text(page)
    (site.logs / "web.py").write_text(WEB)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        fd, port = listener.fileno(), listener.getsockname()[1]
        server = site.python("-m", "uvicorn", "web:api", "--fd", str(fd), pass_fds=[fd])
    with Client.open(site.store) as client, open_browser() as browser:
        site.until("uvicorn", lambda: "startup complete" in site.log())
        job, waiting = client.submit_many([Call("build", {}, "builds")] * 2)
        browser.open(f"http://127.0.0.1:{port}/#{job.id}")
        browser.sees("started")
        site.until("two reconnects", lambda: site.log().count(f"GET /builds/{job.id}") > 2)
        client.signal(job, "go")
        browser.until("its stop", lambda: browser.driver.execute_script("return source.readyState == source.CLOSED"))
        assert browser.text.split() == ["started", "finished", "succeeded"]
    reader = http.client.HTTPConnection("127.0.0.1", port, timeout=BOUND)
    reader.request("GET", f"/builds/{waiting.id}")
    with reader.getresponse() as response:
        server.terminate()
        server.wait(BOUND)
        assert response.read().startswith(b"retry: ")  # a response that was cut off would raise an error
    reader.close()
    assert "Application shutdown complete" in site.log()
    assert "Traceback" not in site.log()
