"""A Django project whose database is Rota's store: its migrations, its transactions in handlers, its tasks and its tests."""

from __future__ import annotations

import json
import os
import signal
import sqlite3
import sys
from contextlib import closing
from pathlib import Path

import psycopg
import pytest
from rota import Client, RunFailed
from rota.sched.model.job import Call

from tests import forks, roles
from tests.conftest import BOUND
from tests.integration.conftest import Fleet
from tests.store.former_names import RESTORE_FORMER_NAMES
from tests.waiting import until

DJANGO = (sys.executable, "-P", "-m", "django")


class Till:
    """The project `django_till` on a database of Postgres, or else on a file."""

    def __init__(self, folder, url=None):
        self.folder, self.url = folder, url
        self.store = url or f"sqlite:///{folder / 'till.db'}"
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("ROTA_")} | {
            "DJANGO_SETTINGS_MODULE": "django_till.settings",
            "PYTHONPATH": str(Path(__file__).parent),
            "TILL_DATABASE": url or str(folder / "till.db"),
            "TILL_OTHER": str(folder / "other.db"),
        }

    def manage(self, *words, code=0, **env):
        done = forks.with_django.run([*DJANGO, *words], self.env | env, cwd=self.folder)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def sql(self, text):
        connection = psycopg.connect(self.url) if self.url else sqlite3.connect(self.folder / "till.db", timeout=BOUND)
        with closing(connection), connection:
            cursor = connection.execute(text)
            return [row[0] for row in cursor] if cursor.description else None

    def entries(self):
        return sorted(self.sql(f"select text from {'public.' if self.url else ''}django_till_entry"))


@pytest.fixture(params=["postgres", "sqlite"])
def empty(request, tmp_path):
    return Till(tmp_path, request.getfixturevalue("empty_store_url") if request.param == "postgres" else None)


# Migrations, tests and settings.


@pytest.mark.tier("long")
def test_migrate_creates_the_tables_and_catches_up_with_later_releases(empty):
    assert "need `manage.py migrate`" in empty.manage("migrate", "--check", code=1)
    assert "Rota's tables are at version" in empty.manage("migrate")
    empty.manage("migrate", "--check")
    if empty.url:
        empty.sql("drop schema rota cascade")
        empty.manage("migrate")
    else:
        empty.sql("update rota_migration set version_num = '0002'")
        for statement in RESTORE_FORMER_NAMES:
            empty.sql(statement)
        assert "at version 0002" in empty.manage("migrate", "--check", code=1)
        empty.manage("migrate")
        assert empty.sql("select version_num from rota_migration") > ["0002"]
    assert "partitions" in empty.manage("rota", "status", "--json")
    assert "Rota's tables" not in empty.manage("migrate", "--database", "other")


def test_migrate_extends_the_command_of_a_later_app(tmp_path):
    till, commands = Till(tmp_path), tmp_path / "later/management/commands"
    commands.mkdir(parents=True)
    (tmp_path / "later/__init__.py").touch()
    (commands / "migrate.py").write_text(
        "from django.core.management.commands import migrate\n"
        "class Command(migrate.Command):\n"
        "    def handle(self, *args, **options): print('the later command')"
    )
    (tmp_path / "more.py").write_text("from django_till.settings import *\nINSTALLED_APPS = [*INSTALLED_APPS, 'later']")
    path = f"{tmp_path}{os.pathsep}{till.env['PYTHONPATH']}"
    output = till.manage("migrate", "--check", code=1, DJANGO_SETTINGS_MODULE="more", PYTHONPATH=path)
    assert ("the later command" in output, "need `manage.py migrate`" in output) == (True, True)


def test_migrate_keeps_the_tables_of_a_role_named_rota_out_of_rotas_schema(empty_store_url, tmp_path):
    till = Till(tmp_path, empty_store_url)
    options = "DATABASES['default']['OPTIONS'] |= {'options': None, 'sslmode': None}"  # Django leaves out None
    (tmp_path / "plain.py").write_text(f"from django_till.settings import *\n{options}")
    path = f"{tmp_path}{os.pathsep}{till.env['PYTHONPATH']}"
    output = till.manage("migrate", "--run-syncdb", DJANGO_SETTINGS_MODULE="plain", PYTHONPATH=path)
    assert ("set search_path = public" in output, "Warning" in output) == (True, False)
    assert till.sql("select distinct schemaname from pg_tables where tablename like 'django%'") == ["public"]
    assert till.sql("show search_path") == ["public"]


def test_migrate_goes_on_if_the_user_may_not_migrate_rotas_tables(store_url, tmp_path):
    setting = json.dumps({"STORE": roles.as_role("worker", store_url)})
    till = Till(tmp_path, store_url)
    last_day = till.sql(
        "select max(inhrelid::regclass::text) from pg_inherits where inhparent = 'rota.history'::regclass"
    )[0]
    till.sql(f"drop table {last_day}")  # as after each midnight, until a scheduler adds a day
    assert "Rota's tables are at version" in till.manage("migrate", TILL_ROTA=setting), "there is nothing to do"
    till.sql("update rota.migration set version_num = '0203'")
    assert "Run `rota migrate` as their owner" in till.manage("migrate", "--run-syncdb", TILL_ROTA=setting)
    assert till.entries() == []


def test_a_module_of_an_installed_app_that_cannot_be_imported_stops_the_worker(tmp_path):
    till = Till(tmp_path)
    (tmp_path / "broken" / "tasks").mkdir(parents=True)
    for name, text in (("broken/__init__", ""), ("broken/tasks/__init__", ""), ("broken/tasks/mail", "import celery_")):
        (tmp_path / f"{name}.py").write_text(text)
    (tmp_path / "more.py").write_text("from django_till.settings import *\nINSTALLED_APPS += ['broken']")
    path = f"{tmp_path}{os.pathsep}{till.env['PYTHONPATH']}"
    output = till.manage("rota", "dev", code=2, DJANGO_SETTINGS_MODULE="more", PYTHONPATH=path)
    assert "mail.py, line 1): fix it, or name other modules" in " ".join(output.split())


@pytest.mark.tier("long")
def test_the_tests_of_a_project_pass_and_leave_its_own_store_alone(empty):
    empty.manage("migrate")
    assert "\nOK" in empty.manage(
        "test", "--noinput", "django_till.checks", TILL_ROTA=json.dumps({"STORE": empty.store})
    )
    assert empty.sql(f"select * from {'rota.' if empty.url else 'rota_'}queue") == []


def test_a_store_of_its_own_gets_jobs_only_outside_transactions(tmp_path):
    till, store = Till(tmp_path), f"sqlite:///{tmp_path}/own.db"
    till.env["ROTA_STORE"] = store
    assert "Rota's tables" not in till.manage("migrate")
    till.manage("rota", "migrate")
    code = "from django.db import transaction; from django_till.jobs import note\nwith transaction.atomic(): "
    assert "transaction.on_commit" in till.manage("shell", "-c", f"{code}note.call('lost').submit()", code=1)
    till.manage("shell", "-c", f"{code}transaction.on_commit(note.call('kept').submit)")
    with Client.open(store) as client:
        assert [job["args"] for job in client.jobs()] == [{"text": "kept"}]
        code = f"from django_till.tasks import echo\n{code}"
        assert "transaction.on_commit" in till.manage("shell", "-c", f"{code}echo.enqueue()", code=1)
        till.manage("shell", "-c", f"{code}transaction.on_commit(echo.enqueue)")
        assert len([*client.jobs()]) == 2


@pytest.mark.parametrize("same", [True, False])
def test_an_app_that_names_its_store_does_not_bypass_djangos_transaction(empty, tmp_path, same):
    empty.manage("migrate")
    store = empty.store if same else f"sqlite:///{tmp_path}/own.db"
    code = f"""
import rota
from django.db import transaction
app = rota.App("own", store={store!r})
app.client.store.migrate()
note = app.handler(name="note")(lambda text: None)
with transaction.atomic():
    note.call("lost").submit()
    app.client.submit(note.call("lost"))
    transaction.set_rollback(True)
note.call("kept").submit()
"""
    output = empty.manage("shell", "-c", code, code=0 if same else 1)
    with Client.open(store) as client:
        assert [job["args"]["text"] for job in client.jobs()] == ["kept"] * same
    assert same or "transaction.on_commit" in output


@pytest.mark.tier("long")
@pytest.mark.parametrize(
    ("setting", "remedy"),
    [
        ({"STORES": ""}, "has 'STORES': use STORE, STORE_DIRECT, BROKER"),
        ({"DATABASE": "main"}, "give an alias of DATABASES (default, other)"),
        ({"DATABASE": None}, 'set ROTA["STORE"]'),
        ({"MODULES": "jobs"}, "give a list of names"),
        ({"MODULES": ["job"]}, "no installed app has such a module"),
        ({"APP": "django_till.app"}, "write MODULE:ATTRIBUTE"),
        ({"DATABASE": "other", "STORE": "sqlite:///else.db"}, "is not its file"),
        ({"STORE": "postgresql://127.0.0.1:2/till"}, "if both are the same database"),
    ],
    ids=["key", "alias", "no store", "modules", "no module", "app", "file", "doubt"],
)
def test_the_system_check_gives_the_remedy_for_a_setting(tmp_path, setting, remedy):
    assert remedy in Till(tmp_path, "postgresql://127.0.0.1:1/till").manage("check", TILL_ROTA=json.dumps(setting))


@pytest.mark.tier("long")
@pytest.mark.parametrize(
    ("setting", "remedy"),
    [
        ({"BROKER": "redis://:hunter2@127.0.0.1"}, "not amqp or amqps"),
        ({"BROKER": "amqp://me:hunter2@127.0.0.1:x/"}, "port is not a number"),
        ({"BROKER": "store"}, "keeps messages in Postgres"),
        ({"STORE": "jdbc:postgresql://127.0.0.1/jobs"}, "Begin the URL with postgresql://"),
        ({"BROKER_MANAGEMENT": "127.0.0.1:15672"}, "give a URL such as"),
        ({"METRICS": "127.0.0.1"}, "give HOST:PORT"),
        ({"WEB": "127.0.0.1:99999"}, "give HOST:PORT"),
        ({"APP": "django_till.apq:app"}, "has no module 'apq'"),
    ],
    ids=["scheme", "port", "no postgres", "store", "management", "metrics", "web", "module"],
)
def test_the_system_check_finds_a_value_that_a_command_would_refuse(tmp_path, setting, remedy):
    output = Till(tmp_path).manage("check", TILL_ROTA=json.dumps(setting))
    assert remedy in output
    assert "hunter2" not in output


def test_the_system_check_reads_the_variables_that_the_setting_leaves_open(tmp_path):
    till, setting = Till(tmp_path), json.dumps({"BEAT": 20, "BROKER": "amqp://127.0.0.1:1/"})
    assert "rota.W001" not in till.manage("check", TILL_ROTA=setting, ROTA_LEASE="60", ROTA_BROKER="redis://")
    assert "not amqp or amqps" in till.manage("check", ROTA_BROKER="redis://")


@pytest.mark.parametrize(
    ("change", "remedy"), [('{"QUEUES": "mail"}', "give a list of names"), ('{"OPTIONS": ["ATTEMPTS"]}', "give a dict")]
)
def test_the_system_check_refuses_a_key_of_the_backend_that_has_the_wrong_type(tmp_path, change, remedy):
    (tmp_path / "more.py").write_text(f"from django_till.settings import *\nTASKS['default'] |= {change}")
    assert remedy in Till(tmp_path).manage("check", "--settings=more", f"--pythonpath={tmp_path}", code=1)


@pytest.mark.tier("long")
@pytest.mark.parametrize(
    ("change", "warning"),
    [
        ('DATABASES["other"]["ATOMIC_REQUESTS"] = True', "With ATOMIC_REQUESTS"),
        ("", "even if 'other' rolls back"),
        ('DATABASES["other"]["TEST"] = {"MIRROR": "default"}', "no issues"),
        ('DATABASES["default"]["OPTIONS"]["pool"] = {"max_size": 15}', "has 15 connections, but a worker has 16"),
        (
            'del DATABASES["other"]; DATABASES["default"] |= {"ATOMIC_REQUESTS": True, "OPTIONS": {"pool": {"min_size": 16}}}',
            "no issues",
        ),
    ],
)
def test_the_system_check_warns_of_databases_that_do_not_fit(tmp_path, change, warning):
    (tmp_path / "more.py").write_text(f"from django_till.settings import *\n{change}")
    till = Till(tmp_path, "postgresql://127.0.0.1:1/till")
    assert warning in till.manage("check", "--settings", "more", "--pythonpath", str(tmp_path))


def test_the_common_options_of_django_can_stand_anywhere(tmp_path):
    (tmp_path / "more.py").write_text("from django_till.settings import *\nROTA['CONCURRENCY'] = 7")
    words = (
        "--skip-checks",
        "config",
        "--settings=more",
        "-v",
        "0",
        "--json",
        "--pythonpath",
        str(tmp_path),
        "--no-color",
    )
    assert json.loads(Till(tmp_path).manage("rota", *words, "--traceback"))["concurrency"] == 7


def test_the_project_serves_the_app_of_an_installed_package(tmp_path):
    files = {
        "mailer/__init__.py": "",
        "mailer/jobs.py": "from rota import App\napp = App('mailer')\n@app.handler\ndef note(): return 'sent'",
        "more.py": "from django_till.settings import *\nINSTALLED_APPS += ['mailer']",
    }
    (tmp_path / "mailer").mkdir()
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    code = """from rota.contrib.django.testing import Sandbox; from mailer.jobs import note
with Sandbox(eager=True) as sandbox: print(sandbox.client.wait(note.call().submit(), 0))"""
    assert Till(tmp_path).manage("shell", "-v0", "-c", code, "--settings=more", f"--pythonpath={tmp_path}") == "sent\n"
    code = """from rota.contrib.django import worker
print(*(any(app.name == "mailer" for app in getattr(worker, name).apps) for name in ("app", "django_till.app:app")))"""
    assert (
        Till(tmp_path).manage("shell", "-v0", "-c", code, "--settings=more", f"--pythonpath={tmp_path}")
        == "True False\n"
    )


def test_the_system_check_refuses_an_unknown_option_of_the_backend(tmp_path):
    assert "use ATTEMPTS, TIMEOUT" in Till(tmp_path).manage("check", code=1, TILL_OPTIONS='{"RETRIES": 3}')


DJANGO_6 = """
import pathlib, django.utils, django_tasks
from django_till.settings import *

if django.VERSION < (6,):  # a renamed copy of the backport stands in for django.tasks
    here, backport = pathlib.Path(__file__).parent / "six", pathlib.Path(django_tasks.__file__).parent
    for file in backport.rglob("*.py"):
        (copy := here / "tasks" / file.relative_to(backport)).parent.mkdir(parents=True, exist_ok=True)
        copy.write_text(file.read_text().replace("django_tasks", "django.tasks").replace("version(__name__)", "version"))
    (here / "json.py").write_text("from django.tasks.utils import normalize_json")
    django.__path__.append(str(here))
    django.utils.__path__.append(str(here))
"""
HEARD = """
from {package} import default_task_backend, exceptions, signals, task
import mine
from rota.contrib.django.testing import Sandbox

for name in ("enqueued", "started", "finished"):
    getattr(signals, f"task_{{name}}").connect(lambda name=name, **_: print(name), weak=False)
with Sandbox() as sandbox:
    mine.work.enqueue()
    sandbox.run_due()
    try:
        default_task_backend.get_result("none")
    except exceptions.TaskResultDoesNotExist:
        print("missing")
try:
    mine.work.using(queue_name="unlisted")
except exceptions.TaskException:
    print("invalid")
"""


@pytest.mark.parametrize("package", ["django.tasks", "django_tasks"])
def test_signals_and_errors_reach_the_users_of_either_package_if_django_6_has_the_backport_too(tmp_path, package):
    (tmp_path / "more.py").write_text(DJANGO_6)
    (tmp_path / "mine.py").write_text(f"from {package} import task\n@task\ndef work(): pass")
    words = "shell", "-v0", "-c", HEARD.format(package=package), "--settings=more", f"--pythonpath={tmp_path}"
    assert Till(tmp_path).manage(*words).split() == ["enqueued", "started", "finished", "missing", "invalid"]


def test_a_backend_that_allows_every_queue_stores_no_task_where_no_worker_looks(tmp_path):
    (tmp_path / "more.py").write_text("from django_till.settings import *\nTASKS['default']['QUEUES'] = []")
    code = """from rota.contrib.django.testing import Sandbox; from django_till.tasks import echo
with Sandbox() as sandbox:
    results = [echo.using(queue_name=queue).enqueue() for queue in ("other", "queue-of-a-handler")]
    print(*sorted(job["queue"] for job in sandbox.client.jobs()))
    sandbox.run_due()
    for result in results:
        result.refresh()
        print(result.status, echo.get_result(result.id).task.queue_name)"""
    setup = "from django_till.app import app; app.handler(name='h', queue='queue-of-a-handler')(lambda: None)\n"
    output = Till(tmp_path).manage("shell", "-v0", "-c", setup + code, "--settings=more", f"--pythonpath={tmp_path}")
    assert output.startswith("default queue-of-a-handler\nSUCCESSFUL other\nSUCCESSFUL queue-of-a-handler\n")
    assert "no worker serves the queue 'other'" in output


# Handlers and tasks in `manage.py rota dev`.


@pytest.fixture(scope="module", params=["postgres", "sqlite"])
def running(request, tmp_path_factory):
    url = request.getfixturevalue("module_store_url") if request.param == "postgres" else None
    till = Till(tmp_path_factory.mktemp("till"), url)
    for alias in ("default", "other"):
        till.manage("migrate", "--run-syncdb", "--database", alias)
    till.log = till.folder / "dev.log"
    with till.log.open("w") as log, Client.open(till.store) as till.client:
        env = till.env | {"ROTA_WEB": "127.0.0.1:0", "ROTA_LEASE": "60"}
        process = forks.with_django.start([*DJANGO, "rota", "dev"], env, log, log, cwd=till.folder)
        try:
            until(lambda: till.client.run(till.client.store.handlers()), "the handlers", report=till.log.read_text)
            yield till
        finally:
            process.kill()
            process.wait()


@pytest.fixture
def till(running):
    running.sql(f"delete from {'public.' if running.url else ''}django_till_entry")
    return running


def run(till, handler, **args):
    """Runs a job and all that it submits. Returns its result."""
    try:
        return till.client.wait(till.client.submit(Call(handler, args, "till"), tenant="acme"), BOUND)
    finally:
        until(lambda: not (list(till.client.jobs()) or list(till.client.runs())), report=till.log.read_text)


@pytest.mark.parametrize("handler", ["note", "in_task", "in_process", "in_thread"])
def test_a_write_commits_with_the_completion(till, handler):
    assert run(till, handler, text="a") == "a"
    assert till.entries() == ["a"]


@pytest.mark.tier("core")
def test_writes_jobs_and_callbacks_of_a_run_commit_together(till):
    run(till, "everything")
    until(lambda: "on commit" in till.entries(), "the job of the callback", report=till.log.read_text)
    assert till.entries() == ["before%", "followed", "inside%", "model", "on commit", "submitted"]


def test_the_rollback_of_a_plain_transaction_drops_its_writes_and_followers(till):
    run(till, "records_in_plain_transactions")
    assert till.entries() == ["kept job", "kept write%"]


def test_a_job_joins_a_plain_transaction_of_a_handler(till):
    run(till, "plain_transactions")
    assert till.entries() == ["committed"]
    assert [each["tenant"] for each in till.client.runs(history=True, arg={"text": "committed"})] == ["acme"]


def test_an_attempt_that_was_given_up_submits_nothing_in_a_plain_transaction(till):
    assert run(till, "given_up") == "refused"
    assert till.entries() == []


def test_each_step_commits_with_its_checkpoint(till):
    run(till, "in_steps")
    assert till.entries() == ["step 0", "step 1", "step 2"]


def test_a_callback_that_fails_does_not_repeat_the_run(till):
    run(till, "callback_fails")
    until(lambda: "one of its on_commit functions has failed" in till.log.read_text(), "the log, after the commit")
    assert till.entries() == ["once"]


def test_the_code_after_a_block_commits_and_rolls_back_with_it(till):
    assert (run(till, "fails_after_its_block"), till.entries()) == (2, ["after the block", "in the block"])


@pytest.mark.parametrize("threads", [False, True])
def test_later_blocks_continue_the_first_and_an_error_undoes_only_its_own_block(till, threads):
    run(till, "several_blocks", threads=threads)
    wanted = [f"{text}{kind}" for text in ("first", "last") for kind in ("", " callback", " job")]
    until(lambda: till.entries() == wanted, "the jobs of the callbacks", report=till.entries)


@pytest.mark.tier("core")
@pytest.mark.parametrize(
    ("how", "reason"),
    [
        ("raise", "out of stock"),
        ("swallow", "marked it for rollback"),
        ("commit", "COMMIT is forbidden"),
        ("twice", "can have only one"),
        ("nested", "make it the outermost block"),
        ("thread", "pass the handler's context"),
        ("other", "is not the store of this worker"),
    ],
)
def test_a_block_that_cannot_commit_leaves_nothing_and_fails_the_run(till, how, reason):
    with pytest.raises(RunFailed, match=reason):
        run(till, "misuse", how=how)
    assert till.entries() == []


@pytest.mark.parametrize("alias", ["default", "other"])
def test_a_write_that_would_escape_its_block_is_refused(till, alias):
    with pytest.raises(RunFailed, match=f"handler escapes writes to Django's database '{alias}'"):
        run(till, "escapes", alias=alias)
    assert till.entries() == []


ENQUEUE = """
import time
from django_till.tasks import *
results = [echo.using(queue_name="slow").enqueue(1, a=2), record.enqueue("a"), returns.enqueue("object")]
for result in results:
    while not result.is_finished:
        time.sleep(0.05)
        result.refresh()
print(results[0].return_value, results[1].return_value, results[2].errors[0].exception_class_path, results[2].attempts)
"""


@pytest.mark.tier("core")
def test_a_worker_runs_tasks_in_all_queues_of_the_backend(till):
    assert till.manage("shell", "-v0", "-c", ENQUEUE) == "[[1], {'a': 2}] a builtins.TypeError 1\n"
    assert till.entries() == ["a"]


@pytest.mark.tier("long")
@pytest.mark.parametrize("program", [(*DJANGO, "rota"), (forks.ROTA,)], ids=["manage.py", "rota"])
def test_a_task_of_celery_is_sent_with_the_transaction(store_url, broker_url, tmp_path, program):
    till = Till(tmp_path, store_url)
    till.manage("migrate", "--run-syncdb")
    till.manage("shell", "-c", "from django_till.celery import send; send('view', send)")
    with closing(Fleet(store_url, broker_url, tmp_path)) as fleet:
        assert fleet.value("select count(*) from rota.job") == 1
        fleet.start("scheduler")
        fleet.program, fleet.env = program, fleet.env | till.env
        fleet.start("worker", "django_till.celery:app", "--concurrency", "1")
        fleet.until("both tasks", lambda: fleet.value("select count(*) from rota.history") >= 2)
    assert till.entries() == ["started", "view kept kept"]


@pytest.mark.tier("long")
def test_celery_sends_with_the_transaction_that_is_open_and_else_needs_no_connection_of_django(empty):
    empty.manage("migrate")
    code = "c.send_group('view'); c.send_group_with_a_receiver(); c.send_without_the_orm()"
    empty.manage("shell", "-c", f"import rota.contrib.celery, django_till.celery as c; {code}")
    jobs = empty.sql(f"select cast(args as text) from {'rota.' if empty.url else 'rota_'}job")
    assert sorted(json.loads(args)["text"] for args in jobs) == ["kept"] * 6 + ["view kept"] * 4


def test_a_command_of_celery_finds_the_store_without_the_setup_of_django(empty):
    empty.manage("migrate")
    code = "from django_till.celery import app; app.config_from_object('django.conf:settings'); print(app.control.ping(None, 0.01))"
    done = forks.run([forks.PYTHON, "-c", code], empty.env)
    assert done.stdout == "[]\n", done.stderr


def test_rota_dev_with_a_celery_app_opens_no_store_beside_that_of_django(store_url, tmp_path):
    done = forks.run([forks.ROTA, "dev", "django_till.celery:app"], Till(tmp_path, store_url).env, cwd=tmp_path)
    assert done.returncode == 2
    assert "uses a server only if you name it" in " ".join(done.stderr.split())


# Faults, on servers.


@pytest.fixture
def waiting(store_url, broker_url, tmp_path):
    """A fleet whose only worker has written an entry, and waits inside its transaction."""
    till = Till(tmp_path, store_url)
    till.manage("migrate", "--run-syncdb")
    with closing(Fleet(store_url, broker_url, tmp_path)) as fleet, Client.open(store_url) as client:
        fleet.program, fleet.launcher, fleet.env = (*DJANGO, "rota"), forks.with_django, fleet.env | till.env
        fleet.start("scheduler")
        worker = fleet.start("worker")
        job = client.submit(Call("waits", {"gate": str(tmp_path / "gate")}, "till"))
        fleet.until("the write", (tmp_path / "gate.reached").exists)
        yield till, fleet, worker, lambda: client.wait(job, BOUND)


def test_a_worker_that_has_lost_its_run_cannot_commit(waiting):
    till, fleet, old, wait = waiting
    fleet.freeze(old)
    new = fleet.start("worker")
    wait()
    (till.folder / "gate").touch()
    old.send_signal(signal.SIGCONT)
    open_ = "select count(*) from pg_locks where relation = 'django_till_entry'::regclass and database = (select oid from pg_database where datname = current_database())"
    fleet.until("the end of its transaction", lambda: not fleet.value(open_))
    assert till.entries() == [f"by {new.pid}"]


@pytest.mark.tier("long")
def test_a_lost_connection_costs_no_attempt(waiting):
    till, fleet, worker, wait = waiting
    writer = "select pid from pg_stat_activity where datname = current_database() and query like 'INSERT INTO \"django_till%%'"
    assert fleet.value(f"select pg_terminate_backend(({writer}), %s)", 10_000)
    (till.folder / "gate").touch()
    wait()
    assert till.entries() == [f"by {worker.pid}"]
