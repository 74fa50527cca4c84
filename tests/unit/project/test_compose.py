"""Checks of the compose file that need no container engine."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest
import rights
from rota.sched.node.settings import Settings

from tests import roles

ROOT = Path(__file__).resolve().parents[3]
FILE = ROOT / "compose" / "compose.yaml"


def has_compose() -> bool:
    return (
        bool(shutil.which("docker"))
        and not subprocess.run(["docker", "compose", "version"], capture_output=True, check=False).returncode
    )


@pytest.mark.skipif(not has_compose(), reason="docker's client has no compose here")
def test_docker_compose_accepts_the_file():
    done = subprocess.run(
        ["docker", "compose", "-f", FILE, "config", "-q"], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr


def test_every_password_and_port_can_be_set_in_the_environment():
    text = FILE.read_text(encoding="utf-8")
    passwords = re.findall(r"(?:PASSWORD|_PASS): (.*)", text)
    assert passwords
    assert all(value.startswith("${ROTA_") for value in passwords)
    published = re.findall(r'"(127\.0\.0\.1:[^"]+|\d+:\d+)"', text)
    assert published
    assert all(re.match(r"127\.0\.0\.1:\$\{ROTA_\w+:-0\}:\d+$", port) for port in published)


def test_a_node_has_time_to_drain_before_docker_kills_it():
    (seconds,) = re.findall(r"^  stop_grace_period: (\d+)s$", FILE.read_text(encoding="utf-8"), re.MULTILINE)
    assert int(seconds) > Settings().drain_timeout


def test_the_build_context_contains_exactly_the_files_that_the_dockerfile_copies():
    dockerfile = (ROOT / "compose" / "Dockerfile").read_text(encoding="utf-8")
    copied = {
        source
        for line in re.findall(r"^COPY (?!--from)(.*)$", dockerfile, re.MULTILINE)
        for source in line.split()[:-1]
    }
    ignored = (ROOT / ".dockerignore").read_text(encoding="utf-8").splitlines()
    assert copied == {line[1:] for line in ignored if line.startswith("!")}


def test_no_url_contains_a_variable_because_compose_cannot_escape_it():
    assert re.findall(r"://\S*\$\S*", FILE.read_text(encoding="utf-8")) == []


def test_the_nodes_get_the_documented_rights():
    assert f"```sql{rights.GRANTS}```" in roles.PAGE
    assert roles.permissions("schedulers, workers") == rights.PERMISSIONS


def test_the_root_of_the_volume_is_the_data_folder_of_every_version_of_postgres():
    """Existing volumes have their data there. Below /var/lib/postgresql, the images of 17 and 18 have different mounts and links."""
    text = FILE.read_text(encoding="utf-8")
    (folder,) = re.findall(r'volumes: \["postgres:(.*)"\]', text)
    assert re.findall(r"PGDATA: (.*)", text) == [folder]
    assert not folder.startswith("/var/lib/postgresql")
