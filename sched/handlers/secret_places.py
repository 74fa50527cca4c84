"""Finds the places in JSON that a handler's schema marks as secret. Pure."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from rota.sched.base import sealing
from rota.sched.base.errors import UsageError
from rota.sched.base.json_schema import Schema, linked, marks_secret, parts

type Change = Callable[[Any, str], Any]


def at_secrets(schema: Mapping[str, Any], value: Any, change: Change, path: str = "") -> Any:
    """Returns a copy of a value with `change(secret, path)` for each text, seal or secret object in a secret place.

    A place in a union is secret if one alternative says so. The SQL function `rota.submit` repeats this rule.
    """
    schema = linked(schema)
    return _changed([schema], value, change, path) if schema.has_secrets else value


def _changed(schemas: list[Schema], value: Any, change: Change, path: str) -> Any:
    options = {id(each): each for each in _options(schemas)}.values()
    if isinstance(value, str) or sealing.is_seal(value) or sealing.is_secret(value):
        return change(value, path) if any(map(marks_secret, options)) else value
    inner = defaultdict[Any, list[Schema]](list)
    for option in options:
        for step, its_schema, _ in parts(option, value):
            inner[step].append(its_schema)
    copy = value.copy() if inner else value
    for step, its_schemas in inner.items():
        its_path = f"{path}[{step}]" if isinstance(step, int) else f"{path}.{step}"
        copy[step] = _changed(its_schemas, value[step], change, its_path)
    return copy


def _options(schemas: Iterable[Schema]) -> Iterator[Schema]:
    for schema in schemas:
        yield from _options(schema["anyOf"]) if "anyOf" in schema else [schema]


def sealed(schema: Mapping[str, Any], args: Any) -> Any:
    """Encrypts the secrets in arguments that a person has typed, or a file has."""
    return at_secrets(schema, args, lambda value, _: value if sealing.is_seal(value) else sealing.seal(value))


def refuse_plain(schema: Mapping[str, Any], args: Any, handler: str) -> None:
    """Raises UsageError if a secret place has plain text."""

    def check(value: Any, path: str) -> None:
        if isinstance(value, str):
            raise UsageError(
                f"argument {path} is secret, but was given as plain text: pass a SecretStr in Python, or encrypt it"
            )

    at_secrets(schema, args, check, handler)
