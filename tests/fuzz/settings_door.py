"""Hostile settings: texts in each ROTA_ variable, and URLs with an unescaped password."""

from __future__ import annotations

from dataclasses import fields
from typing import TYPE_CHECKING

from door import Fault, check_refusal
from hostile import TEXTS
from rota import RotaError
from rota.sched.base.urls import parse_broker
from rota.sched.node.settings import Settings
from rota.sched.store import open_store

if TYPE_CHECKING:
    from collections.abc import Sequence

PASSWORD = "hunter2-of-a-url"
PASSWORDS = {f"password with {character!r}": f"{PASSWORD}{character}{PASSWORD}" for character in "@%#/? [\n:"}


class SettingsDoor:
    """Reads settings as nodes do when they start."""

    name = "settings"

    def __init__(self, secrets: Sequence[str]) -> None:
        self._secrets = [*secrets, PASSWORD]
        self.targets = [f"ROTA_{field.name.upper()}" for field in fields(Settings)]
        self.kinds = [*TEXTS, *PASSWORDS]

    def send(self, target: str, kind: str) -> bool:
        """Read the settings with one hostile variable, and parse their URLs."""
        text = TEXTS.get(kind)
        if text is None:
            scheme = "amqp" if target == "ROTA_BROKER" else "postgresql"
            text = f"{scheme}://rota:{PASSWORDS[kind]}@127.0.0.1:1/rota"
        try:
            settings = Settings.from_env({target: text})
            self._check_shown(settings)
            if settings.store:
                open_store(settings.store)
            if settings.broker:
                parse_broker(settings.broker)
        except RotaError as error:
            check_refusal(str(error), target, text, self._secrets, usage=True)
            return True
        except (ValueError, TypeError, ArithmeticError, LookupError, AttributeError, RecursionError) as error:
            raise Fault(f"raised {type(error).__name__}") from error
        return False

    def _check_shown(self, settings: Settings) -> None:
        shown = settings.to_json()
        if any(secret in f"{shown['store']} {shown['broker']}" for secret in self._secrets):
            raise Fault("`rota config` shows the password")
