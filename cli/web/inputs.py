"""Reads what a browser sends: forms, and the address to which it wants to return."""

from urllib.parse import parse_qsl, unquote, urlsplit

from rota.sched.base.errors import UsageError
lazy from starlette.requests import Request

LONGEST = 1_000_000
"""The largest form that the console reads, in bytes."""


async def read_form(request: Request) -> dict[str, str]:
    """Returns the fields of a posted form. Raises UsageError if it is too large."""
    body = b""
    async for part in request.stream():
        body += part
        if len(body) > LONGEST:
            raise UsageError(f"the form has more than {LONGEST} bytes")
    fields = parse_qsl(body.decode(errors="replace"), keep_blank_values=True)
    return {name: value.replace("\r\n", "\n") for name, value in fields}  # browsers send all line breaks this way


def local_address(address: str) -> str:
    """Returns the address if it belongs to this console, and otherwise `/`. This prevents redirects to other sites."""
    if not address.startswith("/") or address.startswith(("//", "/\\")) or not address.isprintable():
        return "/"
    steps = unquote(urlsplit(address).path).replace("\\", "/").split("/")
    return "/" if ".." in steps else address  # `..` would leave the prefix
