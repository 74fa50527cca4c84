"""The image, the stack of compose/compose.yaml, and containers as the guides use them. Skipped without a container engine."""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import pika
import psycopg
import pytest
from servers import process
from servers.containers import Compose
from servers.management import Management
from testcontainers.compose import DockerCompose

from tests.conftest import BOUND

if TYPE_CHECKING:
    from collections.abc import Iterator

ROOT = Path(__file__).resolve().parents[3]
GUIDES = ROOT / "docs" / "guides"
IMAGE = "rota-test"
NODES = ["scheduler-1", "scheduler-2", "worker-1", "worker-2"]

# One process runs all these tests, because they share the stack.
pytestmark = [pytest.mark.xdist_group("containers"), pytest.mark.usefixtures("engine")]


@pytest.fixture(scope="module")
def engine() -> None:
    """Skips the tests unless a container engine answers."""
    if not Compose(ROOT).usable():
        pytest.skip("no container engine: `docker info` or `docker compose version` fails")


class Stack(DockerCompose):
    """The containers of compose/compose.yaml."""

    def run(self, *command: str) -> str:
        """Runs a `docker compose` command and returns its output."""
        return self._run_command([*self.compose_command_property, *command]).stdout.decode()

    def exec(self, service: str, *command: str) -> str:
        return self.exec_in_container(list(command), service)[0]

    def nodes(self) -> int:
        """Counts the live nodes."""
        found = json.loads(self.exec("scheduler-1", "rota", "status", "--json"))["members"]
        return len([node for node in found if node["state"] == "live"])

    def inspect(self, service: str) -> dict:
        (container,) = self.run("ps", "--all", "--quiet", service).split()
        return json.loads(docker("inspect", container))[0]

    def answers(self, service: str, path: str) -> int:
        """The status with which a node answers a health check."""
        script = f"import http.client as h; c = h.HTTPConnection('127.0.0.1', 9464); c.request('GET', '{path}'); print(c.getresponse().status)"
        return int(self.exec(service, "python", "-c", script))


def docker(*arguments: str) -> str:
    done = subprocess.run(["docker", *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[-4000:]
    return done.stdout


@pytest.fixture(scope="module")
def stack(engine: None) -> Iterator[Stack]:
    """The whole stack, freshly built and healthy."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("COMPOSE_PROJECT_NAME", IMAGE)
        patch.setenv("ROTA_IMAGE", IMAGE)
        for name in ("POSTGRES", "RABBITMQ", "OWNER", "WORKER", "MEMBER"):
            patch.setenv(f"ROTA_{name}_PASSWORD", f"p@ss/w%rd: #{name}?")
        found = Stack(ROOT, "compose/compose.yaml", build=True)
        found.stop()  # a killed test run may have left it
        with found:
            assert process.wait_until(lambda: found.nodes() == len(NODES), BOUND, every=1)
            yield found


def test_nodes_run_jobs_as_an_ordinary_user(stack):
    assert stack.exec("worker-1", "id", "-u") == "10001\n"
    stack.exec("worker-1", "rota", "submit", "effect", "--args", '{"key": "first"}', "--wait", "60s")


def test_no_node_is_an_administrator(stack):
    roles = "select distinct usename, usesuper from pg_stat_activity join pg_user using (usename) where application_name ~ '^rota'"
    assert set(stack.exec("postgres", "psql", "-U", "rota", "-Atc", roles).split()) == {"rota_owner|f", "rota_worker|f"}
    assert set(stack.exec("rabbitmq", "rabbitmqctl", "list_connections", "--silent", "user").split()) == {"rota_member"}
    assert "rota_member\t[]" in stack.exec("rabbitmq", "rabbitmqctl", "list_users")


def test_all_nodes_have_one_image_without_settings_of_a_deployment(stack):
    (image,) = {stack.inspect(node)["Image"] for node in NODES}
    variables = {each.partition("=")[0] for each in json.loads(docker("image", "inspect", image))[0]["Config"]["Env"]}
    assert {name for name in variables if name.startswith("ROTA_")} == {"ROTA_APP", "ROTA_METRICS"}


def test_no_node_is_restarted_while_postgres_is_away(stack):
    check = stack.inspect("worker-1")["Config"]["Healthcheck"]["Test"][1]
    before = [stack.inspect(node)["State"]["StartedAt"] for node in NODES]
    stack.run("stop", "postgres")
    assert process.wait_until(lambda: {stack.answers(each, "/ready") for each in NODES} == {503}, BOUND, every=1)
    for node in NODES:
        stack.exec(node, "sh", "-c", check)  # raises an error unless it exits with 0
    stack.run("start", "postgres")
    assert process.wait_until(lambda: {stack.answers(each, "/ready") for each in NODES} == {200}, BOUND, every=1)
    assert [stack.inspect(node)["State"]["StartedAt"] for node in NODES] == before


def test_a_stopped_worker_finishes_its_run_first(stack):
    job = json.loads(stack.exec("scheduler-1", "rota", "submit", "sleep", "--args", '{"seconds": 5}', "--json"))[
        "job_id"
    ]

    def runs(*options: str) -> list[dict]:
        lines = stack.exec("scheduler-1", "rota", "runs", "--json", *options).splitlines()
        return [run for run in map(json.loads, lines) if run["job_id"] == job]

    assert process.wait_until(lambda: [run["state"] for run in runs()] == ["running"], BOUND, every=0.2)
    stack.run("stop", "worker-1", "worker-2")
    assert [(run["outcome"], run["attempt"]) for run in runs("--history")] == [("succeeded", 1)]
    assert {stack.inspect(worker)["State"]["ExitCode"] for worker in ("worker-1", "worker-2")} == {0}
    stack.run("start", "worker-1", "worker-2")


def blocks(page: str, language: str) -> list[str]:
    """The code blocks of a guide."""
    return re.findall(
        rf"^```{language}\n(.*?)^```$", (GUIDES / page).read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL
    )


def test_an_app_runs_in_an_image_that_is_built_as_the_guide_says(stack, tmp_path):
    build, settings, commands = blocks("deploying.md", "text")[:3]
    (dockerfile,) = blocks("deploying.md", "dockerfile")
    example = re.search(
        r"```python\n(# billing.py\n.*?)```", (ROOT / "README.md").read_text(encoding="utf-8"), re.DOTALL
    )
    (tmp_path / "billing.py").write_text(example[1])
    (tmp_path / "Dockerfile").write_text(dockerfile.replace("FROM rota", f"FROM {IMAGE}-base"))
    names = [*re.findall(r"^ROTA_\w+", settings, re.MULTILINE), "PGPASSWORD", "ROTA_BROKER_PASSWORD"]
    (tmp_path / "rota.env").write_text(
        "".join(f"{name}={stack.exec('scheduler-1', 'printenv', name)}" for name in names)
    )
    # The stack has its own nodes. With a namespace of their own, the new ones would need another database.
    stack.run("stop", *NODES)
    label = f"{IMAGE}-guide"
    build = build.replace("--tag rota ", f"--tag {IMAGE}-base ")
    commands = commands.replace("billing", f"{IMAGE}-billing").replace(
        "docker run", f"docker run --network {IMAGE}_default --label {label}"
    )
    try:
        for folder, script in ((ROOT, build), (tmp_path, commands)):
            done = subprocess.run(["bash", "-ec", script], cwd=folder, capture_output=True, text=True, check=False)
            assert done.returncode == 0, done.stderr[-4000:]
        worker = docker("ps", "--quiet", "--latest", "--filter", f"label={label}").strip()
        known = ["psql", "-U", "rota", "-Atc", "select name from rota.handler"]
        assert process.wait_until(lambda: "send_invoice" in stack.exec("postgres", *known), BOUND, every=1)
        submit = ["rota", "submit", "send_invoice", "--args", '{"invoice_id": 7}', "--wait", "60s"]
        assert "invoice 7 sent, attempt 1" in docker("exec", worker, *submit)
    finally:
        if left := docker("ps", "--all", "--quiet", "--filter", f"label={label}").split():
            docker("rm", "--force", *left)
        stack.run("start", *NODES)


def test_the_shared_servers_accept_any_password(engine, tmp_path, monkeypatch):
    monkeypatch.setenv("ROTA_POSTGRES_PASSWORD", "p@ss/w%rd #1")
    monkeypatch.setenv("ROTA_RABBITMQ_PASSWORD", "p@ss/w%rd #2")
    (tmp_path / "compose").mkdir()
    shutil.copy(ROOT / "compose" / "compose.yaml", tmp_path / "compose")
    servers = Compose(tmp_path)
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(servers.remove)
        found = servers.start(store=True, broker=True)
        assert servers.status().keys() == {"postgres", "rabbitmq"}
        psycopg.connect(found.store).close()
        pika.BlockingConnection(pika.URLParameters(found.broker)).close()
        management = Management(found.broker, found.management)
        assert process.wait_until(management.answers, BOUND, every=0.5)
        servers.stop()
        assert servers.status() == {}


def test_the_guides_test_of_real_nodes_passes(engine, tmp_path):
    for block in blocks("testing.md", "python"):
        if name := re.match(r"# (billing|test_members)\.py\n", block):
            (tmp_path / f"{name[1]}.py").write_text(block)
    env = {**os.environ, "PYTHONPATH": str(tmp_path), "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    command = ["pytest", "-q", "-p", "no:cacheprovider", "test_members.py"]
    done = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-4000:]


def test_the_guide_installs_rota_and_its_units_on_a_host(engine):
    before = "mkdir /clone; cd /source; cp -r pyproject.toml README.md LICENSE api contrib sched workers cli docs /clone; cd /clone"
    after = (
        "runuser -u rota -- /opt/app/venv/bin/rota --version; ls /etc/systemd/system; stat -c %U:%a /etc/rota/rota.env"
    )
    script = "\n".join([before, "python -m venv /opt/app/venv", blocks("deploying.md", "sh")[0], after])
    output = docker("run", "--rm", "--volume", f"{ROOT}:/source:ro", "python:3.15-slim", "bash", "-ec", script)
    assert {"rota-worker@.service", "rota-.service.d", "root:600"} <= set(output.split())


def test_the_profile_postgres_runs_jobs_without_rabbitmq(engine, monkeypatch):
    monkeypatch.setenv("COMPOSE_PROJECT_NAME", f"{IMAGE}-alone")
    monkeypatch.setenv("ROTA_IMAGE", IMAGE)
    monkeypatch.setenv("ROTA_OWNER_PASSWORD", "p@ss/w%rd: #'$x?")
    alone = Stack(ROOT, "compose/compose.yaml", build=True, profiles=["postgres"])
    alone.stop()  # a killed test run may have left it
    with alone:
        assert set(alone.run("ps", "--services").split()) == {"postgres", "alone-scheduler", "alone-worker"}
        alone.exec("alone-worker", "rota", "submit", "effect", "--args", '{"key": "first"}', "--wait", "60s")
