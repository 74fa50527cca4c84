"""Encrypts secret arguments with the keys in ROTA_SECRET_KEYS (docs/guides/secrets.md).

In JSON, a seal has the form `{"rota:secret": "KEY_ID.CIPHERTEXT"}`. The cipher is AES-SIV, so one key always gives the
same seal for the same secret. Stores and schedulers can therefore compare arguments without a key, and nobody can test
a guess without one.

A secret is text here. Bytes that are not UTF-8 stand in it as Python's `surrogateescape` writes them.
"""

import hashlib
import os
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache, lru_cache
from typing import Any

from rota.sched.base.errors import UsageError
lazy from cryptography.exceptions import InvalidTag
lazy from cryptography.hazmat.primitives.ciphers.aead import AESSIV

SEAL = "rota:secret"
SOURCES: list[Callable[[], object]] = [lambda: os.environ.get("ROTA_SECRET_KEYS")]
"""The functions that read ROTA_SECRET_KEYS. The first non-empty result wins, as in `sizes.SOURCES`."""
_SHORTEST_KEY = 32
_BLOCK = 32
"""Padding to a multiple of this many bytes hides the length of a password."""
_NEW_KEY = "`openssl rand -hex 32` makes one"
_IN_JSON = re.compile(rf'("{SEAL}": ?")([0-9a-f]{{8}}\.[0-9a-f]+)(?=")')
_temporary: list[str] = []


class SealError(UsageError):
    """This process lacks the key for a secret, or its seal is damaged."""


def setting() -> str:
    """The text of ROTA_SECRET_KEYS."""
    for source in SOURCES:
        if value := source():
            return ",".join(map(str, value)) if isinstance(value, list | tuple) else str(value)
    return ""


@lru_cache(maxsize=8)
def parse_keys(text: str) -> dict[str, bytes]:
    """Returns the keys in a value of ROTA_SECRET_KEYS by their ids, in order. Raises UsageError for a short key."""
    given = [each.strip().encode(errors="surrogateescape") for each in text.split(",") if each.strip()]
    for n, key in enumerate(given, 1):
        if len(key) < _SHORTEST_KEY:
            raise UsageError(
                f"encryption key {n} of ROTA_SECRET_KEYS has {len(key)} characters: give at least {_SHORTEST_KEY} random ones. {_NEW_KEY}"
            )
    return {hashlib.sha256(key).hexdigest()[:8]: key for key in given}


def keys() -> dict[str, bytes]:
    """The keys of this process by their ids. The first one encrypts."""
    return parse_keys(",".join([setting(), *_temporary[:1]]))


@contextmanager
def temporary_key() -> Iterator[None]:
    """Meanwhile, adds a last key that only this process knows. It is for jobs that never leave the process."""
    _temporary.append(_own_key())
    try:
        yield
    finally:
        _temporary.pop()


@cache
def _own_key() -> str:
    return os.urandom(32).hex()


def _cipher(key: bytes) -> AESSIV:
    return AESSIV(hashlib.sha512(key).digest())


def _encrypt(secret: str, key_id: str | None = None) -> str:
    if not (known := keys()):
        raise SealError(
            f"a secret argument needs an encryption key, but ROTA_SECRET_KEYS is not set: set it here and in the workers. {_NEW_KEY}"
        )
    key_id, data = key_id or next(iter(known)), secret.encode(errors="surrogateescape") + b"\x80"
    return f"{key_id}.{_cipher(known[key_id]).encrypt(data + bytes(-len(data) % _BLOCK), None).hex()}"


def decrypt(token: object) -> str:
    """Returns the secret for the value of a seal. Raises SealError if this process cannot."""
    key_id, _, data = str(token).partition(".")
    if key_id not in (known := keys()) and re.fullmatch("[0-9a-f]{8}", key_id):
        has = f"has only {', '.join(known)}" if known else "is not set"
        raise SealError(f"it is encrypted with key {key_id}, but ROTA_SECRET_KEYS {has}: add that key")
    with suppress(InvalidTag, KeyError, ValueError):
        padded = _cipher(known[key_id]).decrypt(bytes.fromhex(data), None)
        return padded.rstrip(b"\0").removesuffix(b"\x80").decode(errors="surrogateescape")
    raise SealError("its encrypted text is damaged: give the argument again")


def is_seal(value: object) -> bool:
    return isinstance(value, dict) and len(value) == 1 and SEAL in value


def is_secret(value: object) -> bool:
    """Whether a value is a `SecretStr` or `SecretBytes`. This does not import pydantic."""
    types = sys.modules.get("pydantic.types")
    return types is not None and isinstance(value, types.SecretStr | types.SecretBytes)


def text_of(secret: Any) -> str:
    """The content of a `SecretStr` or `SecretBytes`."""
    value = secret.get_secret_value()
    return value.decode(errors="surrogateescape") if isinstance(value, bytes) else str(value)


def seal(secret: object) -> dict[str, str]:
    """Encrypts text, a `SecretStr` or a `SecretBytes`. Raises TypeError for other values, as the `default` of `json` has to."""
    if not (isinstance(secret, str) or is_secret(secret)):
        raise TypeError
    return {SEAL: _encrypt(secret if isinstance(secret, str) else text_of(secret))}


# The seals in JSON text.


def tokens(text: str) -> list[str]:
    """The values of all seals, in order."""
    return [token for _, token in _IN_JSON.findall(text)] if SEAL in text else []


def blanked(text: str) -> str:
    """Empties the seals, so that the text is the same for all secrets and keys."""
    return _IN_JSON.sub(r"\1", text) if SEAL in text else text


def resealed(text: str, key_id: str) -> str:
    """The text as a process would have written it that has another first key. A seal that does not open stays."""

    def again(found: re.Match[str]) -> str:
        with suppress(SealError):
            return found[1] + _encrypt(decrypt(found[2]), key_id)
        return found[0]

    return _IN_JSON.sub(again, text)
