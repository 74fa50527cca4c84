"""The permissions of each role, read from docs/guides/permissions.md. The tests use exactly these."""

from __future__ import annotations

import re
from pathlib import Path
from urllib.parse import urlsplit, urlunsplit

PAGE = (Path(__file__).resolve().parent.parent / "docs" / "guides" / "permissions.md").read_text(encoding="utf-8")


def permissions(user: str, shop: str = "shop") -> dict[str, str]:
    """The permissions in the row of the table that begins with `user`. `shop` is the name of the service."""
    (row,) = re.findall(rf"^\| {re.escape(user)}.*\|$", PAGE, re.MULTILINE)
    _, _, *patterns, _ = re.split(r"(?<!\\)\|", row)
    found = [pattern.strip(" `").replace(r"\|", "|").replace("shop", shop) for pattern in patterns]
    return dict(zip(("configure", "write", "read"), found, strict=True))


ROLES = ("owner", "worker", "client", "reader")


def role(kind: str) -> str:
    """The name of the Postgres role that stands for `rota_KIND` of the page. Its password is its name."""
    return f"rota_test_{kind}"


def grants(kind: str, database: str = "app") -> str:
    """The documented SQL that gives the role `rota_KIND` its rights."""
    statements = re.findall(rf"^((?:grant|revoke) .*) rota_{kind};", PAGE, re.MULTILINE)
    return "".join(f"{each.replace('database app', f'database {database}')} {role(kind)};\n" for each in statements)


def as_role(kind: str, store_url: str) -> str:
    """The URL of the same database for the role `rota_KIND`."""
    parts = urlsplit(store_url)
    return urlunsplit(parts._replace(netloc=f"{role(kind)}:{role(kind)}@{parts.netloc.rpartition('@')[2]}"))
