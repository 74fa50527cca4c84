"""`app.running()`: a scheduler and a worker for as long as a web app lives."""

from __future__ import annotations

import os
import re
import signal
import socket
import subprocess
import sys
from contextlib import closing, suppress

import pytest
from rota import App, Client, UsageError
from rota.sched.model.job import Call
from rota.testing import Sandbox

from tests.conftest import BOUND
from tests.integration.conftest import Fleet, alive

JOBS = """
import os
import time

from rota import App

app = App("shop")


@app.handler
def version() -> str:
    return "one"


@app.handler
def slow() -> None:
    while not os.path.exists("go"):
        time.sleep(0.02)
"""
WEB = f"""{JOBS}
from contextlib import asynccontextmanager

from fastapi import FastAPI


@asynccontextmanager
async def lifespan(api):
    async with app.running():
        yield


api = FastAPI(lifespan=lifespan)
"""


class Site(Fleet):
    """Programs in a folder, each in a session of its own, as in a terminal."""

    def python(self, *words, **options):
        with (self.logs / "site.log").open("ab") as log:
            self.process = subprocess.Popen(
                [sys.executable, *words],
                env=self.env,
                cwd=self.logs,
                stdout=log,
                stderr=log,
                start_new_session=True,
                **options,
            )
        return self.process

    def script(self, code):
        (self.logs / "script.py").write_text(code)
        return self.python("script.py")

    def uvicorn(self, *options):
        (self.logs / "web.py").write_text(WEB)
        with socket.create_server(("127.0.0.1", 0)) as listener:
            fd = listener.fileno()
            return self.python("-m", "uvicorn", "web:api", "--fd", str(fd), *options, pass_fds=[fd])

    def log(self):
        return (self.logs / "site.log").read_text()

    def pids(self, kind):
        rows = self.db.execute("select pid from rota.member where kind = %s and state = 'live'", [kind])
        return [pid for (pid,) in rows if alive(pid)]

    def result(self):
        with Client.open(self.store) as client:
            return client.wait(client.submit(Call("version", {}, "shop")), BOUND)

    def close(self):
        with suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        super().close()


@pytest.fixture
def site(store_url, tmp_path):
    with closing(Site(store_url, "", tmp_path)) as site:
        del site.env["PYTHONPATH"]
        yield site


@pytest.mark.tier("long")
def test_under_uvicorn_each_worker_has_a_child_with_its_own_port_and_ctrl_c_drains_them(site):
    with socket.create_server(("127.0.0.1", 0)) as free:
        site.env["ROTA_METRICS"] = f"127.0.0.1:{free.getsockname()[1]}"
    web = site.uvicorn("--workers", "2")
    site.until("two children", lambda: len(site.pids("scheduler")) == 2 == site.log().count("startup complete"))
    assert len(set(re.findall(r"health are at (\S+)", site.log()))) == 2
    pids = site.pids("scheduler") + site.pids("worker")
    with Client.open(site.store) as client:
        job = client.submit(Call("slow", {}, "shop"))
        site.until("the run", lambda: site.value("select count(*) from rota.run where state = 'running'"))
        os.killpg(web.pid, signal.SIGINT)
        site.until("the drain", lambda: "draining: 1 running" in site.log())
        (site.logs / "go").touch()
        assert web.wait(BOUND) == 0
        assert client.wait(job, 0) is None
    assert not any(map(alive, pids))
    assert "Traceback" not in site.log()


@pytest.mark.tier("long")
def test_a_reload_of_uvicorn_replaces_the_child(site):
    site.uvicorn("--reload")
    (first,) = site.until("a child", lambda: site.pids("scheduler"))
    assert site.result() == "one"
    (site.logs / "web.py").write_text(WEB.replace('"one"', '"second"'))
    site.until("another child", lambda: site.pids("scheduler") not in ([], [first]))
    assert (site.result(), alive(first)) == ("second", False)


@pytest.mark.tier("long")
def test_the_child_of_a_script_is_restarted_and_dies_with_its_parent_although_a_fork_lives(site):
    script = site.script(f"""{JOBS}
if __name__ == "__main__":
    with app.running():
        if not os.fork():
            print("forked", flush=True)
        time.sleep(3600)
""")
    (first,) = site.until("a child", lambda: "forked" in site.log() and site.pids("scheduler"))
    os.kill(first, signal.SIGKILL)
    site.until("another child", lambda: site.pids("scheduler") not in ([], [first]))
    assert f"process {first} of app.running() has ended with exit code -9" in site.log()
    pids = site.pids("scheduler") + site.pids("worker")
    assert len(pids) == 2
    script.kill()
    site.until("the end of the child", lambda: not any(map(alive, pids)))


def test_the_child_dies_with_its_parent_in_the_middle_of_its_start(site):
    script = site.script(f"""{JOBS}
if __name__ == "__main__":
    with app.running():
        pass
print("importing in", os.getpid(), flush=True)
time.sleep(3600)
""")
    child = int(site.until("the import", lambda: re.search(r"importing in (\d+)\n", site.log()))[1])
    script.kill()
    site.until("the end of the child", lambda: not alive(child))


def test_a_script_that_only_imports_the_app_is_not_imported_and_its_exit_drains(site):
    (site.logs / "base.py").write_text(JOBS)
    (site.logs / "mail.py").write_text("import base\n@base.app.handler\ndef send() -> str:\n    return 'sent'\n")
    script = site.script("""
from base import app
from mail import send

app.running().__enter__()
print("result:", app.client.wait(send.call().submit(), 120))
""")
    assert script.wait(BOUND) == 0, site.log()
    assert site.log().count("result: sent") == 1
    assert site.value("select count(*) from rota.member where state = 'live'") == 0


GUARDED = "if __name__ == '__main__':\n    "


@pytest.mark.tier("long")
@pytest.mark.parametrize(
    ("code", "error"),
    [
        (f"{GUARDED}app.store = os.environ['EMPTY']; app.running().__enter__()", "NotMigrated: .*rota migrate"),
        (f"{GUARDED}app.running(concurrency=0).__enter__()", "UsageError: ROTA_CONCURRENCY is 0"),
        (
            f"{GUARDED}app.handler(name='late')(lambda: 1); app.running().__enter__()",
            "UsageError: .*lacks handler late",
        ),
        ("app.running().__enter__()", "UsageError: .*called while Rota imports the app"),
        (f"{GUARDED}app.running().__enter__()\nos._exit(7)", "RotaError: .*exit code 7"),
    ],
    ids=["not migrated", "bad option", "late handler", "no guard", "crash"],
)
def test_an_error_at_the_start_reaches_the_parent(site, empty_store_url, code, error):
    site.env["EMPTY"] = empty_store_url
    assert site.script(JOBS + code).wait(BOUND) == 1
    assert re.search(error, site.log().splitlines()[-1]), site.log()


async def test_a_sandbox_takes_its_place_and_an_app_that_is_no_global_is_refused():
    app = App("local", store="postgresql://nobody@127.0.0.1:1/none")
    ping = app.handler(name="ping")(lambda: "pong")
    with Sandbox(app) as sandbox:
        async with app.running():
            job = await ping.call().asubmit()
        assert sandbox.client.get(job.id).history == []
    with pytest.raises(UsageError, match="make the app a global variable"):
        async with app.running():
            pass
