"""Finds the path below which browsers see the console: behind a reverse proxy, mounted in another app, or both."""

from __future__ import annotations

from typing import TYPE_CHECKING
from urllib.parse import quote

from rota.sched.base.errors import UsageError
from rota.sched.member.settings import path_prefix
from starlette.datastructures import Headers
from starlette.responses import PlainTextResponse

if TYPE_CHECKING:
    from collections.abc import Collection

    from starlette.types import ASGIApp, Receive, Scope, Send

HEADER = "X-Forwarded-Prefix"


def own_path(scope: Scope) -> str:
    """The path of a request within the console, such as `/runs`."""
    return _below(scope["path"], scope.get("root_path", ""))


def _below(path: str, root: str) -> str:
    return (path[len(root) :] or "/") if f"{path}/".startswith(f"{root}/") else path


class Prefix:
    """Puts that path into the `root_path` of each request. Every link and redirect begins with it.

    prefix: the setting, which wins over the header.
    paths: the console's own paths. A proxy may pass the prefix on, but a prefix such as `/queues` must not hide that screen.
    """

    def __init__(self, app: ASGIApp, prefix: str, paths: Collection[str]) -> None:
        self._app, self._prefix, self._paths = app, prefix, paths

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Passes a request on, or refuses its header."""
        if scope["type"] == "http":
            try:
                prefix = self._prefix or path_prefix(",".join(Headers(scope=scope).getlist(HEADER)), HEADER)
            except UsageError as error:
                refusal = PlainTextResponse(f"{error}.\n", 400, {"X-Content-Type-Options": "nosniff"})
                await refusal(scope, receive, send)
                return
            path, given = own_path(scope), scope.get("root_path", "")
            if not given and path not in self._paths:
                path = _below(path, prefix)
            outer = scope.get("app_root_path", given)  # what the server knows of a proxy; the rest is the mount
            whole = f"{prefix or quote(outer)}/{quote(given.removeprefix(outer))}"
            root = "".join(f"/{part}" for part in whole.split("/") if part)
            scope = {**scope, "root_path": root, "path": root + path}
        await self._app(scope, receive, send)
