"""`rota dev`: an app on one host, without servers."""

from __future__ import annotations

import os
import signal
import sqlite3
import subprocess
from contextlib import closing
from functools import partial
from pathlib import Path

import pika
import pytest
from rota import Client
from rota.cli.watch_code import next_change, watching
from rota.sched.base.errors import RotaError
from rota.sched.model.job import Call

from tests import forks
from tests.conftest import BOUND
from tests.waiting import until

pytestmark = pytest.mark.empty_vhost

APP = """
import os
import time

import sqlalchemy as sa
from rota import App, Context, Snooze

app = App("shop")


@app.handler
def write(ctx: Context, key: int) -> str:
    while key >= 990 and not os.path.exists("killed"):
        time.sleep(0.02)
    with ctx.transaction() as connection:
        connection.execute(sa.text("create table if not exists effect (key integer)"))
        connection.execute(sa.text("insert into effect values (:key)"), {"key": key})
    return "VERSION"


@app.handler
def later(ctx: Context) -> None:
    if ctx.last_checkpoint is None:
        ctx.checkpoint(1)
        raise Snooze("1s")
"""


class Dev:
    """A `rota dev` in a folder of its own."""

    def __init__(self, folder, **env):
        self.folder = folder
        self.url = env.get("ROTA_STORE", f"sqlite:///{folder}/.rota/dev.db")
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("ROTA_")} | env
        self.until = partial(until, report=(folder / "log").read_text)
        self.write("one")
        self.start()

    def write(self, version):
        (self.folder / "shop.py").write_text(APP.replace("VERSION", version), encoding="utf-8")

    def start(self):
        with (self.folder / "log").open("ab") as log:
            command = [forks.ROTA, "dev", "shop.py"]
            self.process = forks.start(command, self.env, log, log, cwd=self.folder)

    def logged(self, text):
        return text in (self.folder / "log").read_text()

    def value(self, sql):
        with closing(sqlite3.connect(f"{self.folder}/.rota/dev.db", timeout=BOUND)) as db:
            return db.execute(sql).fetchone()[0]

    def result(self):
        """The result of a new job. The handler completes its run in a transaction, so the result is stored a moment later."""
        with Client.open(self.url) as client:
            job = client.submit(Call("write", {"key": 1}, "shop"))
            self.until(lambda: client.get(job.id).history and client.get(job.id).history[0]["result"])
            return client.get(job.id).history[0]["result"]


@pytest.fixture
def dev(tmp_path):
    dev = Dev(tmp_path)
    dev.until(lambda: dev.logged("shop:app runs with 2 handlers"))
    yield dev
    dev.process.send_signal(signal.SIGINT)
    assert dev.process.wait(BOUND) == 0


@pytest.mark.tier("core")
def test_a_job_runs_and_is_shown(dev):
    """The commands find the store of `rota dev` in the current folder."""
    submit = [forks.program("rota"), "submit", "write", "--args", '{"key": 7}']
    subprocess.run(submit, cwd=dev.folder, env=dev.env, check=True, stdout=subprocess.DEVNULL)
    dev.until(lambda: dev.logged("write(key=7)  succeeded"))
    assert dev.value("select count(*) from effect") == 1


def test_it_uses_the_store_and_the_broker_of_the_environment(tmp_path, store_url, broker_url):
    dev = Dev(tmp_path, ROTA_STORE=store_url, ROTA_BROKER=broker_url)
    try:
        dev.until(lambda: dev.logged("shop:app runs with 2 handlers"))
        assert dev.result() == "one"
        with pika.BlockingConnection(pika.URLParameters(broker_url)) as connection:
            channel = connection.channel()
            dev.until(lambda: channel.queue_declare("rota.q.shop", passive=True).method.consumer_count)
        assert not (tmp_path / ".rota/dev.db").exists()
    finally:
        dev.process.send_signal(signal.SIGINT)
        assert dev.process.wait(BOUND) == 0


class DevWithStore(Dev):
    """Its app names the store STORE."""

    def write(self, version):
        code = APP.replace("VERSION", version).replace('App("shop")', 'App("shop", store=os.environ["STORE"])')
        (self.folder / "shop.py").write_text(code, encoding="utf-8")


def test_a_job_joins_a_transaction_in_the_sqlite_file_that_the_app_names(tmp_path):
    url = f"sqlite:///{tmp_path}/app.db"
    with closing(sqlite3.connect(tmp_path / "app.db", timeout=BOUND)) as own, Client.open(url) as client:
        own.executescript("create table effect (key integer); create table alembic_version (version_num text)")
        dev = DevWithStore(tmp_path, STORE=url)
        try:
            dev.until(lambda: dev.logged("shop:app runs with 2 handlers"))
            for key, end in ((1, own.rollback), (2, own.commit)):
                client.submit(Call("write", {"key": key}, "shop"), connection=own)
                end()
            dev.until(lambda: dev.logged("write(key=2)  succeeded"))
        finally:
            dev.process.send_signal(signal.SIGINT)
            assert dev.process.wait(BOUND) == 0
        assert own.execute("select key from effect").fetchall() == [(2,)]


def test_a_server_that_only_the_app_names_is_refused(tmp_path, store_url):
    dev = DevWithStore(tmp_path, STORE=store_url)
    assert dev.process.wait(BOUND) == 2
    assert dev.logged("give this URL as --store or ROTA_STORE")


def test_a_job_that_waits_is_shown(dev):
    with Client.open(dev.url) as client:
        client.submit(Call("later", {}, "shop"))
    dev.until(lambda: dev.logged("later()  succeeded"))
    assert dev.logged("later()  waits")


@pytest.mark.tier("long")
def test_each_of_a_thousand_jobs_ends_once_although_the_process_is_killed(dev):
    with Client.open(dev.url) as client:
        client.submit_many([Call("write", {"key": n}, "shop") for n in range(1000)])
    dev.until(lambda: dev.value("select count(*) from rota_run where state = 'succeeded'") > 100)
    dev.process.kill()
    dev.process.wait()
    assert dev.value("select count(*) from rota_run where state = 'succeeded'") < 1000
    (dev.folder / "killed").touch()  # the last jobs wait for this file
    dev.start()
    dev.until(lambda: dev.value("select count(*) from rota_run where state = 'succeeded'") == 1000)
    assert dev.value("select count(*) from effect") == dev.value("select count(distinct key) from effect") == 1000


@pytest.mark.tier("long")
def test_it_restarts_when_the_code_changes_and_waits_while_it_is_broken(dev):
    assert dev.result() == "one"
    (dev.folder / "shop.py").write_text("import nothing_like_this\n", encoding="utf-8")
    dev.until(lambda: dev.logged("waiting for a change"))
    assert dev.logged("No module named 'nothing_like_this'")
    dev.write("two")
    dev.until(lambda: (dev.folder / "log").read_text().count("restarting") == 2)
    assert dev.result() == "two"


@pytest.mark.tier("long")
def test_a_change_while_the_app_loads_is_seen(dev):
    slow = "import pathlib, time\nprint('loading', flush=True)\n"
    slow += "while 'App' + '(' not in pathlib.Path(__file__).read_text(): time.sleep(0.01)\n"
    (dev.folder / "shop.py").write_text(slow, encoding="utf-8")  # it loads until the next version is there
    dev.until(lambda: dev.logged("loading"))
    dev.write("two")
    dev.until(lambda: (dev.folder / "log").read_text().count("restarting") == 2)
    assert dev.result() == "two"


@pytest.mark.tier("long")
def test_it_waits_for_a_broken_module_of_a_package(dev):
    (dev.folder / "prices").mkdir()
    (dev.folder / "prices/rates.py").write_text("VAT =", encoding="utf-8")
    shop = dev.folder / "shop.py"
    shop.write_text(f"from prices import rates\n{shop.read_text()}", encoding="utf-8")
    dev.until(lambda: dev.logged("waiting for a change"))
    (dev.folder / "prices/rates.py").write_text("VAT = 0.19", encoding="utf-8")
    dev.until(lambda: (dev.folder / "log").read_text().count("restarting") == 2)
    assert dev.result() == "one"


@pytest.mark.tier("long")
@pytest.mark.parametrize("kind", ["sqlite", "postgres", "pgbouncer", "mariadb"])
def test_a_second_one_on_the_same_store_refuses_to_start_until_the_first_is_killed(tmp_path, request, kind):
    if kind == "sqlite":
        (tmp_path / "link.db").symlink_to("jobs.db")
        url, same = f"sqlite:///{tmp_path}/jobs.db", "sqlite:///../link.db"
    else:
        url = request.getfixturevalue("mariadb_url" if kind == "mariadb" else "store_url")
        url = request.getfixturevalue("make_pgbouncer")(store=url).url if kind == "pgbouncer" else url
        same = url.replace("127.0.0.1", "localhost")
    for name in ("first", "other"):  # each watches the folders below its own
        (tmp_path / name).mkdir()
    first, second = Dev(tmp_path / "first", ROTA_STORE=url), None
    try:
        first.until(lambda: first.logged("shop:app runs with"))
        second = Dev(tmp_path / "other", ROTA_STORE=same)
        second.until(lambda: second.process.poll() is not None or second.logged("shop:app runs with"))
        assert (second.process.poll(), second.logged("another `rota dev` or `rota run` already uses the store")) == (
            1,
            True,
        )
        first.process.kill()
        first.process.wait()
        second.start()
        second.until(lambda: second.logged("shop:app runs with"))
        second.write("two")
        second.until(lambda: second.logged("shop:app runs again"))
    finally:
        for each in filter(None, (first, second)):
            each.process.kill()
            each.process.wait()


@pytest.mark.tier("long")
@pytest.mark.parametrize("module", ["jinja2", "markupsafe", "h11"])
def test_it_runs_without_the_console_if_a_package_is_missing(tmp_path, module):
    (tmp_path / "site").mkdir()
    (tmp_path / "site/sitecustomize.py").write_text(f"import sys; sys.modules[{module!r}] = None", encoding="utf-8")
    dev = Dev(tmp_path, PYTHONPATH=str(tmp_path / "site"))
    try:
        dev.until(lambda: dev.logged("shop:app runs with"))
        assert dev.logged("The console in the browser needs Rota's extra 'web'")
        assert dev.result() == "one"
    finally:
        dev.process.send_signal(signal.SIGINT)
        code = dev.process.wait(BOUND)
    assert code == 0


def test_a_missing_file_is_refused(tmp_path):
    done = subprocess.run(
        [forks.program("rota"), "dev", "none.py"], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert done.returncode == 2
    assert "there is no file none.py" in done.stderr
    with pytest.raises(RotaError, match="needs a file"):
        Client.open("sqlite://")


@pytest.mark.parametrize(
    ("init", "imported"), [(True, "shop.background"), (False, "shop.background"), (True, "background")]
)
def test_a_file_in_a_package_has_the_handlers_of_the_other_modules(tmp_path, init, imported):
    files = {
        "background.py": "from rota import App\napp = App('shop')\napp.discover('shop', modules='jobs')\n",
        "jobs.py": f"from {imported} import app\n@app.handler\ndef one(): ...\n",
    }
    (tmp_path / "shop").mkdir()
    for name, text in (files | ({"__init__.py": ""} if init else {})).items():
        (tmp_path / "shop" / name).write_text(text)
    env = {name: value for name, value in os.environ.items() if not name.startswith("ROTA_")}
    command = [forks.program("rota"), "dev", "shop/background.py"]
    with (
        (tmp_path / "log").open("ab") as log,
        subprocess.Popen(command, cwd=tmp_path, env=env, stdout=log, stderr=log) as dev,
    ):
        try:
            said = until(lambda: "runs with" in (text := (tmp_path / "log").read_text()) and text)
        finally:
            dev.terminate()
    assert f"{imported}:app runs with 1 handler" in said


@pytest.mark.parametrize("change", [Path.unlink, partial(Path.write_text, data="VAT = 0.19")], ids=["delete", "edit"])
async def test_only_python_files_count_also_those_that_nothing_has_imported(tmp_path, monkeypatch, change):
    files = [tmp_path / name for name in ("late/notes.txt", ".venv/lib/six.py", "late/my-rates/vat.py")]
    for file in files:
        file.parent.mkdir(parents=True)
        file.touch()
    monkeypatch.chdir(tmp_path)
    with watching() as changes:
        for file in files:
            change(file)
        assert await next_change(changes) == "vat.py"
