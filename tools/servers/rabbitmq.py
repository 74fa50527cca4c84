"""A private RabbitMQ node, with an epmd of its own."""

import contextlib
import hashlib
import os
import shutil
import signal
import socket
import subprocess
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from servers import process
from servers.errors import Missing
from servers.install import rabbitmq_bin
from servers.instance import Instance, remove
from servers.management import Management
from servers.postgres import ENOUGH_BYTES, MEMORY

COOKIE = "ROTA"

CONFIGURATION = {
    "vm_memory_high_watermark.absolute": "1GB",
    "disk_free_limit.absolute": "50MB",
    "raft.wal_max_size_bytes": "67108864",
    "log.console": "false",
    "log.file.level": "info",
}

ADVANCED = {
    # In milliseconds, three minutes by default. If a delay queue cannot forward a message while the node starts, it retries
    # after this time.
    "dead_letter_worker_publisher_confirm_timeout": 5000,
}

# Erlang's schedulers busy-wait by default, which takes CPU time from other processes on a small machine.
NO_BUSY_WAIT = "+sbwt none +sbwtdcpu none +sbwtdio none"
# Several schedulers spend CPU time on waking each other. A single one must not be bound to a core.
ONE_SCHEDULER = "+S 1:1 +SDcpu 1:1 +SDio 1 +stbt u"


class RabbitMQ(Instance):
    """A RabbitMQ node in `folder` on 127.0.0.1, with the user `guest`, and the management plugin if it is installed.

    `port` is the AMQP port, by default chosen at the first start. `configuration` has additional lines for `rabbitmq.conf`.
    `advanced` has additional settings for the application `rabbit` in `advanced.config`.

    Nodes that share an epmd (`ports={"epmd": ...}`) can form a cluster.
    """

    name = "RabbitMQ"
    start_seconds = 120.0
    emulator = NO_BUSY_WAIT

    def __init__(
        self,
        folder: Path,
        port: int | None = None,
        configuration: Mapping[str, str] | None = None,
        ports: Mapping[str, int] | None = None,
        *,
        advanced: Mapping[str, int] | None = None,
    ) -> None:
        super().__init__(folder, {**(ports or {}), **({} if port is None else {"amqp": port})})
        self.configuration = {**CONFIGURATION, **(configuration or {})}
        self.advanced = {**ADVANCED, **(advanced or {})}

    @property
    def url(self) -> str:
        """The URL of the default vhost."""
        return f"amqp://guest:guest@127.0.0.1:{self.port('amqp')}/"

    @property
    def management_url(self) -> str:
        """The base URL of the management API, with user and password, or an empty string without the plugin."""
        return f"http://guest:guest@127.0.0.1:{self.port('management')}" if self._has_management() else ""

    @property
    def nodename(self) -> str:
        """The Erlang name of the node."""
        return f"rota-{hashlib.sha256(str(self.folder).encode()).hexdigest()[:12]}@localhost"

    def ctl(self, *arguments: str, seconds: float = 120.0) -> str:
        """Run `rabbitmqctl` against this node and return its output. Raises `subprocess.CalledProcessError`."""
        command = self._command("rabbitmqctl", "-n", self.nodename, *arguments)
        env = self._environment(self._load()["ports"])
        done = subprocess.run(command, env=env, cwd="/", capture_output=True, text=True, check=True, timeout=seconds)
        return done.stdout

    def eval(self, code: str) -> str:
        """Evaluate Erlang code on this node, and return the result as text. Raises `subprocess.CalledProcessError`.

        `erl_call` does this in milliseconds. `rabbitmqctl` is the fallback, and needs seconds to start.
        """
        if not (program := shutil.which("erl_call") or shutil.which("erl_call", path="/usr/lib/erlang/bin")):
            return self.ctl("eval", code)
        command = [program, "-address", f"127.0.0.1:{self.port('dist')}", "-c", COOKIE, "-R", "-e"]
        done = subprocess.run(command, input=f"{code}\n", capture_output=True, text=True, check=True, timeout=120)
        if not done.stdout.startswith("{ok"):
            raise subprocess.CalledProcessError(1, [*command, code], done.stdout, done.stderr)
        return done.stdout

    def reload(self) -> None:
        """Restart RabbitMQ inside the running Erlang node, with the current `configuration`. A new node takes longer to start."""
        self._configure(self._load()["ports"])
        self.eval("ok = rabbit:stop(), ok = rabbit:start().")

    def pids(self) -> list[int]:
        """Return the ids of the node's processes, and of its epmd."""
        known = self._load()
        epmd = [known["epmd_pid"]] if process.alive(known.get("epmd_pid"), known.get("epmd_started")) else []
        return [*super().pids(), *epmd]

    def stop(self) -> None:
        """Shut down the node cleanly, then its epmd."""
        super().stop()
        self._end_epmd()

    def crash(self) -> None:
        """Kill the node and its epmd, as a power failure would."""
        super().crash()
        self._end_epmd()

    def _polite(self) -> tuple[tuple[signal.Signals, float], ...]:
        return ((signal.SIGTERM, 30.0),)

    def _roles(self) -> tuple[str, ...]:
        return ("amqp", "management", "dist", "epmd")

    # `RabbitMQ4` overrides the next four methods to run its node in a chroot.

    def _programs(self) -> Path:
        return rabbitmq_bin()

    def _home(self) -> Path:
        """Return the node's folder as the node itself sees it."""
        return self.folder

    def _command(self, program: str, *arguments: str) -> list[str]:
        return [str(self._programs() / program), *arguments]

    def _epmd(self) -> list[str]:
        found = shutil.which("epmd") or next(map(str, Path("/usr/lib/erlang").glob("erts-*/bin/epmd")), None)
        if found is None:
            raise Missing(
                "RabbitMQ is missing: Erlang's epmd is not installed: run `apt-get install erlang-base` as root"
            )
        return [found]

    # The steps of a start.

    def _make(self) -> None:
        self._programs()
        self.folder.mkdir(parents=True, exist_ok=True)
        cookie = self.folder / ".erlang.cookie"
        if not cookie.exists():
            cookie.write_text(COOKIE, encoding="ascii")
            cookie.chmod(0o400)

    def _launch(self, ports: dict[str, int]) -> dict[str, Any]:
        self._configure(ports)
        epmd = self._start_epmd(ports)
        # With RABBITMQ_ALLOW_INPUT, the script replaces itself with the node (exec), so the pid is the node's.
        command = self._command("rabbitmq-server", "-noinput")
        env = {**self._environment(ports), "RABBITMQ_ALLOW_INPUT": "1"}
        return {"pid": process.spawn(command, env, self.log), "ports": ports, **epmd}

    def _configure(self, ports: dict[str, int]) -> None:
        lines = {"listeners.tcp.default": f"127.0.0.1:{ports['amqp']}"}
        if self._has_management():
            lines |= {"management.tcp.ip": "127.0.0.1", "management.tcp.port": str(ports["management"])}
        text = "".join(f"{key} = {value}\n" for key, value in (lines | self.configuration).items())
        (self.folder / "rabbitmq.conf").write_text(text, encoding="utf-8")
        settings = ", ".join(f"{{{key}, {value}}}" for key, value in self.advanced.items())
        (self.folder / "advanced.config").write_text(f"[{{rabbit, [{settings}]}}].\n", encoding="utf-8")
        plugins = "[rabbitmq_management]." if self._has_management() else "[]."
        (self.folder / "enabled_plugins").write_text(plugins + "\n", encoding="ascii")

    def _has_management(self) -> bool:
        return any(self._programs().parent.glob("lib/*/plugins/rabbitmq_management-*")) or any(
            self._programs().parent.glob("plugins/rabbitmq_management-*")
        )

    def _environment(self, ports: dict[str, int]) -> dict[str, str]:
        home = self._home()
        inherited = {key: value for key, value in os.environ.items() if not key.startswith(("RABBITMQ_", "ERL_"))}
        return {
            **inherited,
            "HOME": str(home),
            "LANG": "C.UTF-8",
            "ERL_EPMD_PORT": str(ports["epmd"]),
            "ERL_EPMD_ADDRESS": "127.0.0.1",
            "RABBITMQ_NODENAME": self.nodename,
            "RABBITMQ_MNESIA_BASE": str(home / "data"),
            "RABBITMQ_LOG_BASE": str(home / "log"),
            "RABBITMQ_CONFIG_FILE": str(home / "rabbitmq"),
            "RABBITMQ_ADVANCED_CONFIG_FILE": str(home / "advanced.config"),
            "RABBITMQ_CONF_ENV_FILE": str(home / "no-rabbitmq-env.conf"),
            "RABBITMQ_ENABLED_PLUGINS_FILE": str(home / "enabled_plugins"),
            "RABBITMQ_PID_FILE": str(home / "node.pid"),
            "RABBITMQ_DIST_PORT": str(ports["dist"]),
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": f"{self.emulator} -kernel inet_dist_use_interface {{127,0,0,1}}",
            "RABBITMQ_CTL_ERL_ARGS": f"{NO_BUSY_WAIT} {ONE_SCHEDULER}",
        }

    def _start_epmd(self, ports: dict[str, int]) -> dict[str, Any]:
        """Start an epmd on a private port, so that it can be stopped without affecting the machine's own epmd."""
        if not process.port_is_free(ports["epmd"]):
            return {}  # the nodes of a cluster share one epmd, and the node that started it stops it
        command = [*self._epmd(), "-port", str(ports["epmd"]), "-address", "127.0.0.1"]
        pid = process.spawn(command, self._environment(ports), self.log)
        process.wait_until(lambda: not process.port_is_free(ports["epmd"]), 10.0)
        return {"epmd_pid": pid, "epmd_started": process.started_at(pid)}

    def _end_epmd(self) -> None:
        known = self._load()
        if (pid := known.get("epmd_pid")) is not None:
            process.end(pid, known["epmd_started"] or "", ((signal.SIGTERM, 5.0), (signal.SIGKILL, 5.0)))

    def _answers(self) -> bool:
        if not _speaks_amqp(self.port("amqp")):
            return False
        return not self._has_management() or Management(self.url, self.management_url).answers()


class RabbitMQForTests(RabbitMQ):
    """A node that needs less CPU time, because it has one scheduler."""

    emulator = f"{NO_BUSY_WAIT} {ONE_SCHEDULER}"


class RabbitMQInMemory(RabbitMQForTests):
    """The same with its data in memory, if there is room. Only `destroy` frees that, so its folder must outlast a killed test run."""

    def destroy(self) -> None:
        """Kill the node and remove its data and its folder."""
        self.crash()
        remove(self.folder / "data")
        remove(self.folder)

    def _make(self) -> None:
        super()._make()
        data = self.folder / "data"
        if not data.exists() and os.access(MEMORY, os.W_OK) and shutil.disk_usage(MEMORY).free >= ENOUGH_BYTES:
            data.symlink_to(tempfile.mkdtemp(prefix="rota-rabbitmq-", dir=MEMORY))


def _speaks_amqp(port: int) -> bool:
    """Whether the port answers AMQP's protocol header with a method frame. An open port alone is not enough."""
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), timeout=2) as connection:
        connection.sendall(b"AMQP\x00\x00\x09\x01")
        return connection.recv(1) == b"\x01"
    return False
