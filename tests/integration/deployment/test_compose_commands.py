"""The commands of compose/compose.yaml, run as the containers run them."""

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest
from servers import process

from tests import roles
from tests.conftest import BOUND, create_roles, grant_rights

pytestmark = pytest.mark.empty_vhost

ROOT = Path(__file__).resolve().parents[3]
COMPOSE = ROOT / "compose"
DEMO = COMPOSE / "demo"
ROTA = str(Path(sys.executable).parent / "rota")


def commands() -> dict[str, list[str]]:
    """The command of each service of the default profile that runs Rota. A YAML alias has the command of its anchor."""
    text = (COMPOSE / "compose.yaml").read_text(encoding="utf-8")
    services = text[text.index("\nservices:") : text.index("\n  # The profile `postgres`")]
    found: dict[str, list[str]] = {}
    anchors: dict[str, list[str]] = {}
    for block in re.split(r"\n  (?=[a-z0-9-]+:)", services)[1:]:
        name, mark = re.match(r"([a-z0-9-]+):(?: ([&*]\w+))?", block).groups()
        command = re.search(r'command: (\["(?:rota|sh)".*\])', block)
        if command:
            found[name] = json.loads(command[1])
            anchors[mark or ""] = found[name]
        elif mark and mark.startswith("*"):
            found[name] = anchors["&" + mark[1:]]
    return found


@contextlib.contextmanager
def running(names: list[str], env: dict[str, str], logs: Path) -> Iterator[dict[str, subprocess.Popen]]:
    with contextlib.ExitStack() as stack:
        nodes = {}
        for name in names:
            log = stack.enter_context((logs / f"{name}.log").open("wb"))
            command = [ROTA, *commands()[name][1:]]
            store = roles.as_role("owner" if "scheduler" in command else "worker", env["ROTA_STORE"])
            nodes[name] = subprocess.Popen(
                command, env=env | {"ROTA_STORE": store}, cwd=DEMO, stdout=log, stderr=subprocess.STDOUT
            )
            stack.callback(nodes[name].wait)
            stack.callback(nodes[name].kill)
        yield nodes


def environment(store: str, broker: str) -> dict[str, str]:
    path = f"{Path(ROTA).parent}{os.pathsep}{os.environ['PATH']}"
    settings = {"ROTA_STORE": store, "ROTA_BROKER": broker, "ROTA_APP": "app:app"}
    settings["ROTA_METRICS"] = f"127.0.0.1:{process.free_port()}"
    return {**os.environ, **settings, "PATH": path, "PYTHONPATH": str(DEMO)}


def healthy(env: dict[str, str]) -> bool:
    """Runs the health check of the containers against the first node with this environment."""
    text = (COMPOSE / "compose.yaml").read_text(encoding="utf-8")
    check = " ".join(re.search(r"test: >-\n((?: {6}.*\n)+)", text)[1].split())
    return subprocess.run(check, shell=True, env=env, capture_output=True, check=False).returncode == 0


def live_nodes(env: dict[str, str]) -> int:
    done = subprocess.run([ROTA, "status", "--json"], env=env, capture_output=True, text=True, check=True)
    return len([node for node in json.loads(done.stdout)["members"] if node["state"] == "live"])


@pytest.mark.tier("long")
def test_nodes_become_healthy_and_exit_cleanly_when_they_are_terminated(
    services, empty_store_url, broker_url, tmp_path
):
    create_roles(empty_store_url, services.store)
    with psycopg.connect(empty_store_url) as db:  # for the tables of the demo app
        db.execute(f"grant create on schema public to {roles.role('owner')}")
    env = environment(roles.as_role("owner", empty_store_url), broker_url)
    subprocess.run(commands()["migrate"], env=env, cwd=DEMO, check=True, capture_output=True)
    grant_rights(empty_store_url)
    assert not healthy(env)
    assert healthy(env | {"ROTA_METRICS": ""})
    names = [name for name in commands() if name != "migrate"]
    with running(names, env, tmp_path) as nodes:
        assert process.wait_until(lambda: live_nodes(env) == len(names), BOUND, every=0.5)
        assert healthy(env)
        assert healthy(env | {"ROTA_METRICS": env["ROTA_METRICS"].removeprefix("127.0.0.1")})
        for node in nodes.values():
            node.send_signal(signal.SIGTERM)
        assert {name: node.wait(BOUND) for name, node in nodes.items()} == dict.fromkeys(names, 0)
    assert not healthy(env)
