"""The system check of the setting `ROTA`, which `runserver`, `migrate` and `check` run."""

from __future__ import annotations

from typing import Any

from django.core import checks
from django.db import connections
from rota.contrib.django import config
from rota.sched.base.errors import UsageError
from rota.sched.member.settings import Settings


def check_settings(**_: Any) -> list[Any]:
    """Reports only warnings, because an error would also stop the commands that need no jobs."""
    try:
        Settings.from_env(config.variables(config.values()))
        config.modules()
        alias = config.store_alias()
        config.store_url(alias)
    except UsageError as error:
        return [checks.Warning(str(error), id="rota.W001")]
    if alias is None or connections[alias].vendor != "sqlite" or config.is_for_tests(alias):
        return []
    if str(connections[alias].settings_dict["OPTIONS"].get("transaction_mode")).upper() in {"IMMEDIATE", "EXCLUSIVE"}:
        return []
    return [
        checks.Warning(
            f"Rota writes to the SQLite file of {alias!r}, so a transaction that reads first can fail with 'database is locked'",
            hint=f'Set DATABASES["{alias}"]["OPTIONS"] = {{"transaction_mode": "IMMEDIATE"}}.',
            id="rota.W002",
        )
    ]
