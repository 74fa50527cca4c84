"""`rota web`: the console in a browser. `rota dev` serves it, too."""

import asyncio
import socket
from contextlib import closing
from importlib import import_module
from typing import Any

from rota.cli import common
from rota.cli.common import command, need_unix
from rota.cli.options import STORE, text
from rota.cli.render import output
from rota.sched.base import extras
from rota.sched.base.errors import UsageError
lazy from rota.cli import logs
lazy from rota.sched.node.lifecycle import stop_on_signals
lazy from rota.sched.node.settings import Settings


@command(
    "rota web",
    "ROTA_WEB_PASSWORD=... rota web --listen 0.0.0.0:7682",
    options={**STORE, "listen": text("The address, as HOST:PORT. Default: 127.0.0.1:7682.", "ADDRESS")},
)
def web(store: str | None, listen: str | None) -> None:
    """Serve the console for browsers.

    It shows jobs, runs and workers, explains why a job has not run, and lets operators pause, cancel and redrive. Only
    this host can open it, unless you set another address, and a password or a user header: see the settings ROTA_WEB_*.
    """
    need_unix("`rota web`")
    settings = common.settings("store", store=store, web=listen)
    logs.configure("warning", as_json=output.scripted.get())
    asyncio.run(_serve(settings))


async def _serve(settings: Settings) -> None:

    server, listener = load_server(), open_socket(settings.web)
    with closing(listener):
        server.Access.of(settings, listener.getsockname()[0])  # refuses to be open to everybody
        address = address_of(listener) + f"{settings.web_prefix}/".removeprefix("/")
        output.report({"url": address}, f"The console is at {address}. Ctrl+C stops it.")
        await server.serve(settings, listener, stop_on_signals(drain=server.DRAIN_SECONDS))


def load_server() -> Any:
    """Returns the module that serves the console. Raises UsageError if a package is missing or incompatible."""
    try:
        from rota.cli.web import server  # noqa: PLC0415 - an extra

        import_module("uvicorn.protocols.http.auto")  # uvicorn would load its HTTP parser only when it starts
    except (ImportError, AttributeError) as error:
        raise extras.missing("the console", "web") from error
    return server


def open_socket(address: str) -> socket.socket:
    """Opens the address, HOST:PORT. Raises UsageError if that is not possible."""
    host, _, port = address.rpartition(":")
    if not port.isdecimal():
        raise UsageError(f"the address {address!r} has no port: give HOST:PORT, such as 127.0.0.1:7682")
    host = host.strip("[]") or "127.0.0.1"
    try:
        return socket.create_server((host, int(port)), family=socket.AF_INET6 if ":" in host else socket.AF_INET)
    except (OSError, OverflowError) as error:
        raise UsageError(f"cannot listen on {address}: {error}; choose another address with --listen") from None


def address_of(listener: socket.socket) -> str:
    """The address of the console for a browser."""
    host, port = listener.getsockname()[:2]
    name = "localhost" if host in {"127.0.0.1", "::1"} else socket.getfqdn() if host in {"0.0.0.0", "::"} else host  # noqa: S104
    return f"http://[{name}]:{port}/" if ":" in name else f"http://{name}:{port}/"
