"""A private nginx, as the reverse proxy in front of the console."""

import contextlib
import os
import signal
import socket
from pathlib import Path
from typing import Any

from servers import process
from servers.install import nginx_bin
from servers.instance import Instance


class Nginx(Instance):
    """An nginx on this host, with one `server` block that has the directives `server`."""

    name = "nginx"

    def __init__(self, folder: Path, server: str) -> None:
        super().__init__(folder)
        self.server = server

    @property
    def url(self) -> str:
        """The URL of the server, without a path."""
        return f"http://127.0.0.1:{self.port('http')}"

    def _roles(self) -> tuple[str, ...]:
        return ("http",)

    def _polite(self) -> tuple[tuple[signal.Signals, float], ...]:
        return ((signal.SIGTERM, 5.0),)

    def _make(self) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)

    def _launch(self, ports: dict[str, int]) -> dict[str, Any]:
        config = self.folder / "nginx.conf"
        config.write_text(self._config(ports["http"]), encoding="utf-8")
        command = [str(nginx_bin() / "nginx"), "-p", str(self.folder), "-c", str(config), "-e", "stderr"]
        return {"pid": process.spawn(command, os.environ, self.log), "ports": ports}

    def _config(self, port: int) -> str:
        # Without a master, the one process keeps its user, and so can write to the folder.
        folders = " ".join(f"{each}_temp_path {each};" for each in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        return (
            "daemon off; master_process off; pid nginx.pid; events {}\n"
            f"http {{ access_log off; {folders}\nserver {{ listen 127.0.0.1:{port};\n{self.server}\n}} }}\n"
        )

    def _answers(self) -> bool:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.port("http")), timeout=2):
            return True
        return False
