"""A private MariaDB or MySQL server, for tests and benchmarks of the SQL store."""

import contextlib
import os
import signal
import socket
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from servers import process
from servers.errors import NotReady
from servers.install import mariadb_bin
from servers.instance import Instance

DATABASE = "rota"
FOR_TESTS = (
    "--max-connections=500",
    "--debug-no-sync",
    "--innodb-flush-log-at-trx-commit=0",
    "--innodb-flush-method=nosync",
    "--innodb-log-file-size=32M",
    "--skip-innodb-doublewrite",
)
"""Options of a server that never waits for the disk, and so does not survive a crash."""


class MariaDB(Instance):
    """A MariaDB server in `folder` on 127.0.0.1, with the user `root` and no password. `options` go to `mariadbd`."""

    name = "MariaDB"

    def __init__(self, folder: Path, options: Sequence[str] = ()) -> None:
        super().__init__(folder)
        self._more = options

    @property
    def url(self) -> str:
        """The URL of the database `rota`."""
        return f"mariadb://root@127.0.0.1:{self.port('mariadb')}/{DATABASE}"

    @property
    def data(self) -> Path:
        """The data folder."""
        return self.folder / "data"

    def _roles(self) -> tuple[str, ...]:
        return ("mariadb",)

    def _polite(self) -> tuple[tuple[signal.Signals, float], ...]:
        return ((signal.SIGTERM, 20.0),)

    def _options(self) -> list[str]:
        root = ["--user=root"] if os.geteuid() == 0 else []
        # A server that starts deletes all temporary tables in its tmpdir, those of other servers too.
        return ["--no-defaults", f"--datadir={self.data}", f"--tmpdir={self.folder}", *root, *self._more]

    def _server(self) -> list[str]:
        """Return the command that runs the server, without its address."""
        return [str(mariadb_bin() / "mariadbd"), *self._options()]

    def _initialize(self) -> list[str]:
        """Return the command that fills an empty data folder."""
        mariadb_bin()
        return ["mariadb-install-db", *self._options(), "--auth-root-authentication-method=normal", "--skip-test-db"]

    def _make(self) -> None:
        if (self.data / "mysql").exists():
            return
        command = self._initialize()
        self.data.mkdir(parents=True, exist_ok=True)
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode:
            raise NotReady(f"{command[0]} failed in {self.data}: {done.stderr[-500:]}")
        (self.folder / "start.sql").write_text(f"create database if not exists {DATABASE};\n", encoding="ascii")

    def _launch(self, ports: dict[str, int]) -> dict[str, Any]:
        # A socket's path is limited to 107 bytes, and the folder's may be longer.
        local = f"--socket=/tmp/rota-mariadb-{ports['mariadb']}.sock"
        where = [
            f"--port={ports['mariadb']}",
            "--bind-address=127.0.0.1",
            local,
            f"--init-file={self.folder}/start.sql",
        ]
        command = [*self._server(), *where]
        return {"pid": process.spawn(command, os.environ, self.log), "ports": ports}

    def _answers(self) -> bool:
        with (
            contextlib.suppress(OSError),
            socket.create_connection(("127.0.0.1", self.port("mariadb")), timeout=2) as connection,
        ):
            return bool(connection.recv(1))
        return False


class MySQL(MariaDB):
    """A MySQL server whose `mysqld` is in the folder `programs`."""

    name = "MySQL"

    def __init__(self, folder: Path, programs: Path) -> None:
        super().__init__(folder)
        self._programs = programs

    @property
    def url(self) -> str:
        """The URL of the database `rota`."""
        return super().url.replace("mariadb:", "mysql:", 1)

    def _server(self) -> list[str]:
        return [str(self._programs / "mysqld"), *self._options(), "--mysqlx=off", "--max-connections=500"]

    def _initialize(self) -> list[str]:
        return [*self._server(), "--initialize-insecure"]
