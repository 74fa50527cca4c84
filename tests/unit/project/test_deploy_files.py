"""The files in deploy/: systemd and kubectl can read them, and Rota has their settings."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
import sys
from contextlib import closing
from dataclasses import fields
from pathlib import Path

import pytest
from rota.sched.base.durations import seconds
from rota.sched.base.urls import parse_broker
from rota.sched.node.settings import Settings
from rota.sched.store import open_store

FILES = Path(__file__).resolve().parents[3] / "deploy"
UNITS = FILES / "systemd"
MANIFESTS = sorted((FILES / "kubernetes").glob("*.yaml"))
SPARE = 20.0
"""Seconds that a node may need after its drain, for example to leave while Postgres is slow."""


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="systemd-analyze is not installed")
def test_systemd_accepts_the_units(tmp_path):
    shutil.copytree(UNITS, tmp_path, dirs_exist_ok=True)
    for unit in tmp_path.glob("*.service"):  # systemd checks that the program exists
        unit.write_text(unit.read_text().replace("/opt/app/venv/bin/rota", sys.executable))
    units = [str(unit).replace("@.", "@1.") for unit in tmp_path.glob("*.service")]
    env = {"SYSTEMD_UNIT_PATH": f"{tmp_path}:"}
    done = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", *units], env=env, capture_output=True, text=True, check=False
    )
    assert len(units) == 4
    assert (done.returncode, [line for line in done.stderr.splitlines() if str(tmp_path) in line]) == (0, [])


@pytest.mark.tier("rest")
@pytest.mark.skipif(not shutil.which("kubectl"), reason="kubectl is not installed")
@pytest.mark.parametrize("manifest", MANIFESTS, ids=lambda path: path.stem)
def test_kubectl_reads_the_manifests(manifest):
    command = ["kubectl", "label", "--local", "--dry-run=client", "-o", "json", "-f", str(manifest), "checked=yes"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout.partition("\n}\n")[0] + "}")["metadata"]["name"].startswith("rota")


def test_all_settings_exist():
    text = "".join(path.read_text() for path in FILES.rglob("*.*") if path.is_file())
    assert set(re.findall(r"\bROTA_\w+", text)) <= {f"ROTA_{field.name.upper()}" for field in fields(Settings)}


def test_the_example_settings_are_valid():
    env = dict(line.split("=", 1) for line in shlex.split((UNITS / "rota.env").read_text(), comments=True))
    manifest = (FILES / "kubernetes" / "settings.yaml").read_text()
    for example in (env, dict(re.findall(r"^  (ROTA_\w+): (.+)$", manifest, re.MULTILINE))):
        settings = Settings.from_env(example).need("store", "broker", "app")
        assert parse_broker(settings.broker).tls
        with closing(open_store(settings.store)) as store:
            assert "sslmode=verify-full" in store.masked_url


def test_supervisors_wait_until_nodes_have_drained():
    times = re.findall(r"^TimeoutStopSec=(.+)$", (UNITS / "rota-.service.d" / "common.conf").read_text(), re.MULTILINE)
    times += re.findall(r"terminationGracePeriodSeconds: (\d+)", (FILES / "kubernetes" / "rota.yaml").read_text())
    assert len(times) == 3
    assert min(seconds(each, "time") for each in times) >= Settings().drain_timeout + SPARE


def test_the_commands_of_the_guide_name_units_files_and_resources_that_exist():
    """The tests have no systemd and no cluster to run these commands."""
    guide = (FILES.parent / "docs" / "guides" / "deploying.md").read_text()
    systemctl, kubectl = (" ".join(re.findall(rf"(?m)^{tool} .*", guide)) for tool in ("systemctl", "kubectl"))
    assert set(re.findall(r"rota-\w+@?", systemctl)) == {unit.stem for unit in UNITS.glob("*.service")}
    applied = "".join((FILES / "kubernetes" / name).read_text() for name in re.findall(r"-f (\S+)", kubectl))
    for short, kind in (("job", "Job"), ("deploy", "Deployment")):
        (name,) = re.findall(rf" {short}/(\S+)", kubectl)
        assert re.search(rf"kind: {kind}\nmetadata:\s+\{{?name: {name}\b", applied)


def test_the_home_of_the_nodes_is_not_hidden_from_them():
    """libpq gives up TLS if it cannot look into the home folder."""
    unit = (UNITS / "rota-.service.d" / "common.conf").read_text()
    (state,) = re.findall(r"^StateDirectory=(.+)$", unit, re.MULTILINE)
    assert f"\nEnvironment=HOME=/var/lib/{state}\n" in unit
    assert f"useradd --system --home-dir /var/lib/{state} " in (FILES.parent / "docs/guides/deploying.md").read_text()


def test_each_liveness_probe_waits_for_the_import_of_a_large_app():
    text = (FILES / "kubernetes" / "rota.yaml").read_text()
    probes = re.findall(r"startupProbe: .*/live.*periodSeconds: (\d+).*failureThreshold: (\d+)", text)
    assert [int(period) * int(times) for period, times in probes] == [600] * text.count("livenessProbe:")


def test_systemd_restarts_a_worker_whatever_its_exit_code():
    """A worker exits with 2 if it cannot import its app, which may only be waiting for a server."""
    rules = [line for line in (UNITS / "rota-worker@.service").read_text().splitlines() if line.startswith("Restart")]
    assert rules == ["Restart=always", "RestartSec=5s"]
