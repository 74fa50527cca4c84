"""Converts an argument whose annotation has a `SecretStr` or `SecretBytes`.

A call keeps each secret as a `SecretStr`, which no repr shows. The submit encrypts it (`request.args_text`).
"""

import json
from typing import Any

from pydantic import SecretStr
from rota.sched.base import sealing
from rota.sched.base.arguments import without_values
from rota.sched.base.errors import UsageError
from rota.sched.base.user_warnings import log_once
from rota.sched.handlers.conversion import ASTERISKS, Converter, dumped_parts
from rota.sched.handlers.secret_places import at_secrets


class SecretConverter(Converter):
    """Its errors quote no values."""

    def dump_argument(self, value: Any, path: str) -> Any:
        with without_values():
            return super().dump_argument(value, path)

    def checked(self, given: Any, dumped: Any, path: str, reader: str = "the handler") -> Any:
        plain = at_secrets(self._accepted, _revealed(given, dumped), _text, path)
        with without_values():
            try:
                self.check(given, plain, path, reader)
            except UsageError:  # text, seals and secret objects may stand for each other
                self.check(at_secrets(self._accepted, given, _text, path), plain, path, reader)
        return at_secrets(self._accepted, plain, lambda text, _: SecretStr(text))

    def load(self, value: Any, path: str) -> Any:
        """Raises SealError if this process cannot decrypt a secret."""
        with without_values():
            return super().load(at_secrets(self._accepted, value, _opened, path), path)

    def _parsed(self, text: str) -> Any:
        """JSON cannot carry bytes that are not UTF-8, so pydantic gets those as Python objects."""
        try:
            json.dumps(value := json.loads(text), ensure_ascii=False).encode()
        except UnicodeEncodeError:
            with_bytes = at_secrets(self._accepted, value, lambda each, _: each.encode(errors="surrogateescape"))
            return self._adapter.validate_python(with_bytes, strict=False)
        return super()._parsed(text)


def converter_of(hint: Any, name: str, *, closed: bool = False) -> Converter:
    """The converter for an argument."""
    converter = Converter(hint, name, closed=closed)
    return SecretConverter(hint, name, closed=closed) if converter.has_secrets else converter


def _revealed(given: Any, dumped: Any) -> Any:
    """Returns the JSON of a value with its secrets in the place of pydantic's asterisks."""
    if sealing.is_secret(given):
        return sealing.text_of(given) if dumped == ASTERISKS else dumped
    if getattr(type(given), "__pydantic_root_model__", False):
        return _revealed(given.root, dumped)
    copy: Any = dumped.copy() if isinstance(dumped, dict | list) else dumped
    for part, step in dumped_parts(given, dumped):
        copy[step] = _revealed(part, dumped[step])
    return copy


def _text(secret: Any, path: str) -> str:
    """The content of a secret in any of its forms."""
    if not sealing.is_seal(secret):
        return secret if isinstance(secret, str) else sealing.text_of(secret)
    try:
        return sealing.decrypt(secret[sealing.SEAL])
    except sealing.SealError as error:
        raise sealing.SealError(f"{path} cannot be decrypted, because {error}") from None


def _opened(stored: Any, path: str) -> str:
    if isinstance(stored, str):  # from an earlier release, or from a sender that does not know the handler
        log_once(f"{path.partition('[')[0]} is secret, but a job has it as plain text: let its sender pass a SecretStr")
    return _text(stored, path)
