"""`rota.contrib.django` in a real Django project, whose nodes `manage.py` starts."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
from rota import Client, RunFailed
from rota.sched.model.job import Call

from tests import forks
from tests.conftest import BOUND
from tests.integration.conftest import Fleet

HERE = Path(__file__).parent
MANAGE = [sys.executable, str(HERE / "django_shop" / "manage.py")]


class DjangoFleet(Fleet):
    """Nodes and commands that `manage.py` starts, with the setting ROTA of the project."""

    program, launcher = (*MANAGE, "rota"), forks.with_django

    def run(self, code):
        """Runs code in Django's shell."""
        done = self.launcher.run([*MANAGE, "shell", "-v0", "-c", code], self.env)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def history(self, handler):
        return self.db.execute(
            "select result, attempt from rota.history where handler = %s order by ended_at", [handler]
        ).fetchall()


@pytest.fixture
def shop(store_url, broker_url, tmp_path):
    with closing(DjangoFleet(store_url, broker_url, tmp_path)) as fleet:
        fleet.env |= {"SHOP_DATABASE": store_url, "PYTHONPATH": str(HERE)}
        fleet.db.execute("create table django_shop_order (id bigserial primary key, shipped bool not null)")
        yield fleet


SUBMITS = """
from django.db import transaction
from django_shop.jobs import ship
from django_shop.models import Order
from rota import cron
from rota.contrib.django import submit

def order(fails=False):
    with transaction.atomic():
        order = Order.objects.create()
        submit(ship.call(order_id=order.id))
        if fails:
            raise ValueError

order()
try:
    order(fails=True)
except ValueError:
    pass
submit(ship.call(order_id=0), key="outside a transaction")
print(submit(ship.call(order_id=0), key="outside a transaction").duplicate)
submit(ship.call(order_id=0), cron("0 2 * * *", tz="Europe/Paris"), name="nightly")
"""


@pytest.mark.tier("long")
def test_a_job_exists_if_and_only_if_djangos_transaction_commits(shop):
    assert shop.run(SUBMITS).strip() == "True"
    jobs = [json.loads(line) for line in shop.rota("jobs", "--json").splitlines()]
    assert sorted(job["args"]["order_id"] for job in jobs) == [0, 0, 1]
    assert next(job for job in jobs if job["name"])["scheduled_for"][11:16] in {"00:00", "01:00"}
    shop.start("scheduler")
    shop.start("worker")
    shop.until("the order to be shipped", lambda: shop.value("select shipped from django_shop_order where id = 1"))
    assert shop.value("select count(*) from django_shop_order") == 1


BATCHES = """
from django.db import transaction
from django_shop.jobs import ship
from rota.contrib.django import submit

for first, fails in ((10, False), (20, True)):
    with transaction.atomic():
        stored = submit(ship.call(order_id=first))
        submit(ship.call(order_id=first + 2), needs=[stored, ship.call(order_id=first + 1)])
        transaction.set_rollback(fails)
"""


def test_a_job_and_its_members_exist_if_and_only_if_djangos_transaction_commits(shop):
    shop.run(BATCHES)
    with Client.open(shop.store) as client:
        jobs = {job["args"]["order_id"]: job["id"] for job in client.jobs()}
        assert sorted(jobs) == [10, 11, 12]
        assert [each.job_id for each in client.members(jobs[12])] == [jobs[10], jobs[11]]
    assert shop.value("select count(*) from rota.need") == 2


def test_a_run_works_after_the_server_has_closed_djangos_connection(shop):
    """In threads, tasks and processes, and without another attempt."""
    shop.start("scheduler")
    shop.start("worker", "django_shop.jobs:app")
    shop.until_working()
    handlers = ("in_thread", "in_task", "in_process")
    with Client.open(shop.store) as client:
        for count in (1, 2, 3):
            for name in handlers:
                client.submit(Call(name, {}, "shop"))
                shop.until("the run", lambda name=name, count=count: len(shop.history(name)) == count)
            if count == 2:
                for name in handlers:
                    (first, _), (second, _) = shop.history(name)
                    assert first == second, "the connection stays open between runs"
                for backend in {shop.history(name)[0][0] for name in handlers}:
                    assert shop.value("select pg_terminate_backend(%s, 10000)", backend)
    for name in handlers:
        runs = shop.history(name)
        assert [attempt for _, attempt in runs] == [1, 1, 1]
        assert runs[2][0] != runs[1][0]


def test_the_writes_of_the_orm_commit_with_their_step(shop):
    shop.start("scheduler")
    shop.start("worker")
    with Client.open(shop.store) as client:
        ids = client.wait(client.submit(Call("orders_in_steps", {}, "shop")), BOUND)
    assert shop.db.execute("select id, shipped from django_shop_order order by id").fetchall() == [
        (n, True) for n in ids
    ]


def test_a_committed_step_is_not_undone_because_its_on_commit_fails(shop):
    shop.start("scheduler")
    shop.start("worker")
    with Client.open(shop.store) as client:
        jobs = client.submit_many(Call(name, {}, "shop") for name in ("order_or_refund", "order_in_a_thread"))
        results = sorted((client.wait(job, BOUND),) for job in jobs)
    assert shop.db.execute("select id from django_shop_order order by id").fetchall() == results


def test_atomic_commits_nothing_in_a_resume_that_has_skipped_the_undoing(shop):
    shop.start("scheduler")
    shop.start("worker")
    with (
        Client.open(shop.store) as client,
        pytest.raises(RunFailed, match=r"has called step 'refund' before, but this resume"),
    ):
        client.wait(client.submit(Call("refund_or_order", {}, "shop")), BOUND)
    assert shop.db.execute("select id from django_shop_order").fetchall() == []


def test_a_coroutine_that_a_sync_handler_returns_gets_a_fresh_connection(shop):
    shop.start("scheduler")
    shop.start("worker")
    with Client.open(shop.store) as client:
        for _ in range(2):
            backend = client.wait(client.submit(Call("in_returned_coroutine", {}, "shop")), BOUND)
            assert shop.value("select pg_terminate_backend(%s, 10000)", backend)
    assert [attempt for _, attempt in shop.history("in_returned_coroutine")] == [1, 1]


@pytest.mark.tier("long")
@pytest.mark.parametrize("processes", ["1", "2"])
def test_members_log_as_the_settings_say(shop, tmp_path, processes):
    log = tmp_path / "shop.log"
    log.touch()
    shop.env["SHOP_LOG"] = str(log)
    shop.start("scheduler")
    shop.start("worker", "--processes", processes)
    with Client.open(shop.store) as client:
        client.submit(Call("fails", {}, "shop"))
    shop.until("the traceback", lambda: 'raise ValueError("out of stock")' in log.read_text())
    assert re.search(r"^scheduler \d+ joined", log.read_text(), re.MULTILINE)


def test_a_database_without_psycopg_is_refused_with_a_remedy(shop):
    code = """
from rota import UsageError
from django_shop.jobs import ship
from rota.contrib.django import submit
try:
    submit(ship.call(order_id=0), using="other")
except UsageError as error:
    print(error)
"""
    assert "in transaction.on_commit" in shop.run(code)


def test_manage_py_passes_on_exit_codes_and_can_call_several_commands(shop):
    assert "no job" in shop.rota("show", "nothing", code=1)
    code = """
from django.core.management import call_command
call_command("rota", "status", "--json")
call_command("rota", "jobs", "--json")
"""
    assert "partitions" in json.loads(shop.run(code))


def test_importing_rota_does_not_import_django():
    code = "import sys, rota.workers.service, rota.cli.main; print('django' in sys.modules)"
    assert subprocess.run([sys.executable, "-P", "-c", code], capture_output=True, text=True, check=True).stdout == (
        "False\n"
    )


def test_a_name_that_rota_does_not_know_is_refused(shop):
    code = """
from django.conf import settings
from django.core.management import call_command
settings.ROTA = {"STORES": ""}
call_command("rota", "status")
"""
    done = subprocess.run(
        [*MANAGE, "shell", "-v0", "-c", code], env=shop.env, capture_output=True, text=True, check=False
    )
    assert done.returncode == 2
    assert "has 'STORES': use STORE, STORE_DIRECT, BROKER" in done.stderr
