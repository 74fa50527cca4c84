"""Hides the keys of this process, and the secret arguments of its attempts, in the texts that Rota stores or exports."""

import json
from collections.abc import Iterable
from contextlib import suppress
from typing import Any
from urllib.parse import quote, quote_plus

from rota.sched.base import sealing
from rota.sched.base.errors import UsageError

_SHORTEST = 4
"""Shorter texts occur by chance. To hide them would garble the logs, and the gaps would give them away."""
_in_use: dict[int, set[str]] = {}


class KnownSecrets:
    """While this object lives, `hide` knows the secrets in some arguments, which are JSON text."""

    def __init__(self, args: str) -> None:
        found = set[str]()
        for token in sealing.tokens(args):
            with suppress(UsageError):  # without the key, the handler gets no secret
                found |= _spellings(sealing.decrypt(token))
        _in_use[id(self)] = self._spellings = found

    def hidden(self, value: Any) -> Any:
        """Returns a JSON value without these secrets. Those of other attempts stay, because they would garble its data."""
        if isinstance(value, dict):
            return {self.hidden(key): self.hidden(each) for key, each in value.items()}
        if isinstance(value, list):
            return [*map(self.hidden, value)]
        return _without([self._spellings], value) if isinstance(value, str) else value

    def __del__(self, in_use: dict[int, set[str]] = _in_use) -> None:
        in_use.pop(id(self), None)


def _spellings(secret: str) -> set[str]:
    """A secret as it is, line by line, and as reprs, JSON and URLs write it."""
    data = secret.encode(errors="surrogateescape")
    escaped = (repr(secret)[1:-1], repr(data)[2:-1], json.dumps(secret)[1:-1], quote(data), quote_plus(data))
    return {each for each in (secret, data.decode("latin-1"), *secret.splitlines(), *escaped) if len(each) >= _SHORTEST}


def hide(text: str) -> str:
    if not ((keys := sealing.setting()) or _in_use):
        return text
    return _without([{key.strip() for key in keys.split(",")}, *list(_in_use.values())], text)


def _without(known: Iterable[set[str]], text: str) -> str:
    found = [each for group in known for each in group if len(each) >= _SHORTEST and each in text]
    for secret in sorted(found, key=len, reverse=True):  # one may contain another
        text = text.replace(secret, "***")
    return text
