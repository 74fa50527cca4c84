"""Controls access to the console. Every request passes `Guard`, which also adds the security headers.

If the console listens only on this host and requires no login, everybody may do everything, as with `rota` itself.
Otherwise users need a password, or a reverse proxy vouches for their names. If the console is mounted in another web
app, a function of that app can identify the users. Only POST requests change anything, and only operators may send
them. Other users can only read.

A program sends its password with each request. A browser logs in and out with POST /login and /logout (`logins.py`).
"""

import asyncio
import base64
import inspect
import ipaddress
import secrets
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from typing import Literal, NamedTuple
from urllib.parse import quote, urlsplit

from rota.cli.web.inputs import local_address, read_form
from rota.cli.web.logins import Logins, login_page
from rota.sched.base.errors import UsageError
from rota.sched.node.settings import Settings, path_prefix
from starlette.concurrency import run_in_threadpool
from starlette.datastructures import Headers, MutableHeaders
from starlette.requests import HTTPConnection, Request
from starlette.responses import PlainTextResponse, RedirectResponse, Response
lazy from starlette.types import ASGIApp, Message, Receive, Scope, Send

# The path prefix under which browsers see the console: behind a reverse proxy, mounted in another app, or both.

HEADER = "X-Forwarded-Prefix"


def own_path(scope: Scope) -> str:
    """The path of a request within the console, such as `/runs`."""
    return _below(scope["path"], scope.get("root_path", ""))


def _below(path: str, root: str) -> str:
    return (path[len(root) :] or "/") if f"{path}/".startswith(f"{root}/") else path


class Prefix:
    """Puts the console's path prefix into the `root_path` of each request. Every link and redirect begins with the prefix.

    prefix: the prefix from the settings, which wins over the header.
    paths: the console's own paths. If a proxy leaves the prefix in a request's path, it is removed, except from these
        paths. So a prefix such as `/queues` does not hide that screen.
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
            outer = scope.get("app_root_path", given)  # a proxy's prefix; the rest of `given` is the mount path
            whole = f"{prefix or quote(outer)}/{quote(given.removeprefix(outer))}"
            root = "".join(f"/{part}" for part in whole.split("/") if part)
            scope = {**scope, "root_path": root, "path": root + path}
        await self._app(scope, receive, send)


HEADERS = {
    "Content-Security-Policy": "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; "
    "form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "same-origin",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cache-Control": "no-store",
}
OPEN = ("/live", "/ready")
"""Supervisors may read these paths without a password, and under any host name, such as the address of a pod."""
_OF_LOGIN_PAGE = ("/static/console.css", "/static/icon.svg")
SLOWLY = 1.0
"""The answer to a wrong password takes this long, in seconds."""


class User(NamedTuple):
    """A user of the console. The `name` goes into the record of changes, and only an `operator` may change something."""

    name: str
    operator: bool


class Visitor(NamedTuple):
    """A user, and what vouches for them: a `login` at the console, something `outside` it, or `nothing` if it is open."""

    name: str
    operator: bool
    by: Literal["login", "outside", "nothing"]


Identify = Callable[[Request], User | Awaitable[User | None] | None]


@dataclass(frozen=True)
class Access:
    """The rules of one console.

    host: the address on which it listens.
    password, read_password: the passwords of operators and of readers.
    header: the header in which a reverse proxy on this host names the user.
    operators: the users who may change something, if a proxy names them. `*` means all.
    names: the console's own host names. Only needed if the proxy passes on the `Host` of the browser.
    identify: the function with which the app around the console names the user. It replaces the other ways.
    """

    host: str
    password: str = ""
    read_password: str = ""
    header: str = ""
    operators: tuple[str, ...] = ()
    names: tuple[str, ...] = ()
    identify: Identify | None = None

    def __post_init__(self) -> None:
        if not (_is_local(self.host) or self.closed):
            raise UsageError(
                f"the console would be open to everybody who reaches {self.host}: set ROTA_WEB_PASSWORD, "
                "or ROTA_WEB_USER_HEADER behind a reverse proxy"
            )

    @classmethod
    def of(cls, settings: Settings, host: str) -> Access:
        passwords = (settings.web_password, settings.web_read_password)
        return cls(host, *passwords, settings.web_user_header, settings.web_operators, settings.web_names)

    @property
    def closed(self) -> bool:
        """Whether users need a password or a proxy."""
        return bool(self.password or self.read_password or self.header or self.identify)

    @property
    def passwords(self) -> list[tuple[str, bool]]:
        """The passwords that are set, each with whether it is that of operators."""
        return [each for each in ((self.password, True), (self.read_password, False)) if each[0]]

    def with_password(self, name: str, password: str) -> User | None:
        """The user who has given a name and a password. None if the password is wrong."""
        for expected, operator in self.passwords:
            if secrets.compare_digest(password.encode(), expected.encode()):
                return User((name or "web")[:100], operator=operator)
        return None

    async def identified(self, request: Request) -> User | None:
        """The user who sent a request. None if nothing vouches for them."""
        if self.identify is None:
            return self.user(request)
        answer = await run_in_threadpool(self.identify, request)  # a plain function may block
        user = await answer if inspect.isawaitable(answer) else answer
        if user is None:
            return None
        if not (isinstance(user, User) and isinstance(user.name, str) and isinstance(user.operator, bool)):
            raise TypeError(
                f"the console's `user` returned {user!r}: return User(name, operator=True or False), or None"
            )
        return User(user.name[:100] or "web", user.operator)

    def user(self, request: HTTPConnection) -> User | None:
        """The user for whom a password or a proxy vouches."""
        if not self.closed:
            return User("web", operator=True)
        peer = request.client.host if request.client else ""
        name = request.headers.get(self.header) if self.header else None
        if name and _is_local(peer):
            return User(name[:100], operator="*" in self.operators or name in self.operators)
        return self.with_password(*_credentials(request.headers.get("Authorization", "")))

    def foreign(self, request: HTTPConnection) -> str | None:
        """Returns the request's host name if it is not one of the console's own names, and otherwise None.

        This prevents DNS rebinding: a foreign site can point its own name at this host, and then read the answers.
        Browsers do not send the console's password to such a name, so the check is skipped if only passwords or
        `identify` grant access.
        """
        host = request.headers.get("Host", "")
        try:
            name = urlsplit(f"//{host}").hostname or ""
        except ValueError:
            name = ""
        safe = _is_local(name) or name in self.names or (self.closed and not self.header)
        return None if safe else host or "?"


def _is_local(host: str) -> bool:
    try:
        return ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return host == "localhost"


def _credentials(header: str) -> tuple[str, str]:
    """The name and the password of HTTP basic authentication. Empty if there are none."""
    kind, _, value = header.partition(" ")
    try:
        name, _, password = base64.b64decode(value if kind.lower() == "basic" else "").decode().partition(":")
    except ValueError:
        return "", ""
    return name, password


class Guard:
    """Lets only permitted requests through."""

    def __init__(self, app: ASGIApp, access: Access) -> None:
        self._app = app
        self._access = access
        self._logins = Logins()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return

        async def guarded(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                for name, value in HEADERS.items():
                    headers.setdefault(name, value)
            await send(message)

        scope["user"] = None
        answer = None if own_path(scope) in (*OPEN, *_OF_LOGIN_PAGE) else await self._answer(Request(scope, receive))
        await (answer or self._app)(scope, receive, guarded)

    async def _answer(self, request: Request) -> Response | None:
        """Returns a refusal, or the answer to a login or logout. None lets the request through."""
        if foreign := self._access.foreign(request):
            return _no(403, f"open the console as localhost, not as {foreign}, or add this name to ROTA_WEB_NAMES")
        reads, path = request.method in {"GET", "HEAD"}, own_path(request.scope)
        if not (reads or _from_here(request)):
            return _no(403, "this request comes from another site")
        if path == "/login" and not reads and self._access.passwords:
            return await self._log_in(request)
        user = request.scope["user"] = await self._visitor(request)
        if path in {"/login", "/logout"}:
            response = _redirect(request, "/")
            if path == "/logout" and not reads and user and user.by == "login":
                self._logins.end(request, response)
            return response
        if user is None:
            query = request.scope["query_string"].decode(errors="replace")
            return await self._unknown(request, f"{path}?{query}".rstrip("?") if reads else "/")
        return None if reads or user.operator else _no(403, f"{user.name} may only read")

    async def _visitor(self, request: Request) -> Visitor | None:
        if user := await self._access.identified(request):
            return Visitor(*user, by="outside" if self._access.closed else "nothing")
        for password, operator in self._access.passwords:
            if name := self._logins.name(request, password):
                return Visitor(name, operator, by="login")
        return None

    async def _log_in(self, request: Request) -> Response:
        try:
            form = await read_form(request)
        except UsageError as error:
            return _no(400, str(error))
        name, password, back = form.get("name", "").strip(), form.get("password", ""), form.get("back", "")
        if (user := self._access.with_password(name, password)) is None:
            await asyncio.sleep(SLOWLY)
            return login_page(request, back, name, "The password is wrong.")
        response = _redirect(request, back)
        self._logins.begin(request, response, user.name, password)
        return response

    async def _unknown(self, request: Request, back: str) -> Response:
        if self._access.identify:
            return _no(403, "log in to this site as a user who may open the console")
        if "Authorization" in request.headers:
            await asyncio.sleep(SLOWLY)
        if not self._access.passwords:
            return _no(401, f"the reverse proxy has named no user in the header {self._access.header}: log in there")
        if "text/html" in request.headers.get("Accept", ""):
            lost = "" if request.method != "POST" else "Your login has ended, so the console has changed nothing."
            return login_page(request, back, error=lost)
        return _no(401, "a password is missing or wrong", {"WWW-Authenticate": 'Basic realm="Rota", charset="UTF-8"'})


def _redirect(request: Request, address: str) -> RedirectResponse:
    return RedirectResponse(request.scope.get("root_path", "") + local_address(address), 303)


def _from_here(request: HTTPConnection) -> bool:
    """Whether a page of the console sent the request, or no browser at all."""
    site, origin = request.headers.get("Sec-Fetch-Site"), request.headers.get("Origin")
    if site is not None:
        return site in {"same-origin", "none"}
    hosts = (request.headers.get("Host"), request.headers.get("X-Forwarded-Host"))  # other sites can set neither
    return origin is None or origin.partition("://")[2].rstrip("/") in filter(None, hosts)


def _no(status: int, why: str, headers: dict[str, str] | None = None) -> PlainTextResponse:
    return PlainTextResponse(f"{why[0].upper()}{why[1:]}.\n", status, headers)
