"""Removes secrets from URLs and free text. Pure."""

from __future__ import annotations

import re

_HIDDEN = "***"
_SECRET_FIELD = re.compile(
    r"(?P<name>\b(?:(?:ssl_?(?:key_?)?)?password|passwd|secret|token|ssl_options)\s*=\s*)(?P<value>'[^']*'|[^&\s]+)",
    re.IGNORECASE,
)

_PLACE = re.compile(r"(?:\[[^\]]*\]|[^:\[]*)(?::\d*)?")
"""Matches a host with an optional port."""


def mask(url: str) -> str:
    """Replaces the passwords in a URL by `***`: the password before the host, and those in fields such as `password=`.

    Works for every scheme, for key=value connection strings, and for malformed URLs. If in doubt, it hides too much.
    """
    scheme, separator, rest = url.partition("://")
    if not separator:
        scheme, rest = "", url
    credentials, at, place = rest.rpartition("@")
    hosts = re.split("[/?#]", rest, maxsplit=1)[0].split(",")
    if separator and not at and not all(map(_PLACE.fullmatch, hosts)):
        rest = f"{rest.partition(':')[0]}:{_HIDDEN}"  # not a port, so this may be a password in a URL without a host
    elif at:
        user, colon, _ = credentials.partition(":")
        rest = f"{user}{colon}{_HIDDEN if colon else ''}@{place}"
    return _SECRET_FIELD.sub(lambda found: found["name"] + _HIDDEN, scheme + separator + rest)


_PASSWORD = re.compile(
    r"(?P<before>\b[a-z][a-z0-9+.-]{0,30}://[^\s:/@]*):(?:[^\s/]{1,200}|(?!\d{1,5}[/?#])\S{1,200})@", re.IGNORECASE
)
_SECRET = re.compile(
    r"""(?P<name>["']?\b\w{0,40}(?:password|passwd|secret|token|api_?key|access_?key|authorization|sessionid)["']?\s*[=:]\s*)"""
    r"""(?P<value>(?:(?:bearer|basic)\s+)?(?:'[^']*'|"[^"]*"|[^\s,;&)}'"]+))""",
    re.IGNORECASE,
)
_OTHERS = re.compile(
    r"(?P<option>--(?:password|secret|token|api-key) +(?!-))\S+|(?P<query>[?&][\w-]{0,20}sig(?:nature)?=)[^\s&'\"]+"
    r"|(?P<pem>-----BEGIN [A-Z ]{0,20}PRIVATE KEY-----)(?:[\w\s+/=\\:,]|-(?!-))*",
    re.IGNORECASE,
)
"""Matches a secret on a command line, the signature of a URL, and a private key."""


def mask_text(text: str) -> str:
    """Hides secrets in free text, such as error messages: passwords in URLs, and values after `password=` or `token:`."""
    text = _PASSWORD.sub(lambda found: f"{found['before']}:{_HIDDEN}@", text)
    text = _OTHERS.sub(lambda found: found[found.lastgroup or 0] + _HIDDEN, text)
    return _SECRET.sub(lambda found: found["name"] + _HIDDEN, text)
