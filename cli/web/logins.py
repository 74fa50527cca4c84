"""Keeps a browser logged in with a signed cookie, and renders the login page.

Browsers offer no way to make them forget the password of HTTP basic authentication, so only programs use that.

The key of the signature comes from the password. So all processes of a console accept a login, also after a restart, and
a new password ends its logins.
"""

import hashlib
import hmac
import secrets
import time
from functools import cache
from pathlib import Path
from typing import Any
from urllib.parse import quote, unquote

import jinja2
from starlette.responses import HTMLResponse
lazy from starlette.requests import Request
lazy from starlette.responses import Response

SECONDS = 14 * 86_400
"""A login ends after this time, or earlier when the browser closes."""


class Logins:
    """The logins of one console."""

    def __init__(self) -> None:
        self._ended: set[str] = set()
        """The cookies of the users who have logged out, so that this process also refuses a copy."""

    def begin(self, request: Request, response: Response, name: str, password: str) -> None:
        """Sets the cookie of a user who has given the right password."""
        claim = f"{int(time.time()) + SECONDS}.{secrets.token_hex(8)}.{quote(name, safe='')}"
        response.set_cookie(value=f"{claim}.{_signature(claim, password)}", **_cookie(request))

    def name(self, request: Request, password: str) -> str | None:
        """The name under which the browser has logged in with this password. None if it has not."""
        value = request.cookies.get(_cookie(request)["key"], "")
        claim, _, signature = value.rpartition(".")
        if not (claim and value.isascii() and hmac.compare_digest(signature, _signature(claim, password))):
            return None
        until, _, name = claim.split(".", 2)
        return unquote(name) if time.time() < int(until) and value not in self._ended else None

    def end(self, request: Request, response: Response) -> None:
        """Ends the valid login that a request has."""
        self._ended.add(request.cookies[_cookie(request)["key"]])
        response.delete_cookie(**_cookie(request))


def _cookie(request: Request) -> dict[str, Any]:
    """The attributes of the cookie. Its name has the port, because browsers share cookies between the ports of a host."""
    port = request.headers.get("Host", "").rpartition(":")[2]
    return {
        "key": f"rota_login_{port}" if port.isascii() and port.isdecimal() else "rota_login",
        "path": request.scope.get("root_path") or "/",
        "secure": request.headers.get("Origin", "").startswith("https://"),  # a proxy may have ended TLS
        "httponly": True,
        "samesite": "lax",
    }


def _signature(claim: str, password: str) -> str:
    return hmac.new(_key(password), claim.encode(), "sha256").hexdigest()


@cache
def _key(password: str) -> bytes:
    """A slow hash makes it costly to guess the password from a cookie."""
    return hashlib.scrypt(password.encode(), salt=b"rota console login", n=2**14, r=8, p=1)


@cache
def _template() -> jinja2.Template:
    files = jinja2.FileSystemLoader(Path(__file__).parent / "templates")
    return jinja2.Environment(loader=files, autoescape=True).get_template("login.html")


def login_page(request: Request, back: str, name: str = "", error: str = "") -> HTMLResponse:
    """The page that asks for a name and a password, and then leads to the address `back`."""
    page = _template().render(root=request.scope.get("root_path", ""), back=back, name=name, error=error)
    return HTMLResponse(page, 401, {"WWW-Authenticate": 'Cookie realm="Rota"'})  # `Basic` would open a dialog
