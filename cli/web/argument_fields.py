"""Turns the schema of a handler into the fields of a form, and their texts into arguments.

The field of a secret is named `secret:PATH`. The console encrypts its text as soon as a form arrives. If the form
returns to the user, the hidden field `sealed:PATH` has the encrypted text, so that the user need not type it again.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from rota.cli.actions import Input
from rota.cli.digits import Digits, plain
from rota.sched.base import sealing
from rota.sched.base.errors import UsageError
from rota.sched.base.json_schema import Schema, linked
from rota.sched.base.masks import has_secret
lazy from rota.cli.web.connections import Query

DEPTH = 3
"""Required models get a field for each of their own fields, down to this depth. Deeper ones are typed as JSON."""
_SECRET, _SEALED = "secret:", "sealed:"
_MARK = "form:"
"""Precedes the text of a field in its seal. So the console decrypts only its own seals, and none of a stored job."""
_FORMATS = {
    "date": "a date such as 2030-12-01",
    "date-time": "a time such as 2030-12-01T09:00:00+01:00",
    "decimal": "a number such as 19.90",
    "password": "text",
}
_TYPES = {"string": "text", "integer": "a whole number", "array": "a JSON list", "object": "a JSON object"}


def without_secrets(form: Query) -> tuple[dict[str, str], str]:
    """Returns a form in which all secrets are encrypted. If that is impossible, it lacks them, and comes with the reason."""
    fields, error = {name: value for name, value in form.items() if not name.startswith(_SECRET)}, ""
    for name, value in form.items():
        if name.startswith(_SECRET) and value:
            try:
                fields[_SEALED + name.removeprefix(_SECRET)] = sealing.seal(_MARK + value)[sealing.SEAL]
            except UsageError as refusal:
                error = f"the console cannot encrypt secrets, so it has stored nothing: {refusal}"
    return fields, error


class Argument(NamedTuple):
    """An argument of a handler, or a field of a model in one. The empty path stands for all further arguments."""

    path: tuple[str, ...]
    schema: Schema
    required: bool

    @property
    def name(self) -> str:
        """The name of its field."""
        return f"{_SECRET if self.schema.has_secrets else 'arg:'}{'.'.join(self.path)}"

    def field(self, typed: Query) -> Input:
        kinds, label = _kinds(self.schema), ".".join(self.path) or "Other arguments"
        hints = [" or ".join(dict.fromkeys(map(_describe, kinds))), self.schema.get("description")]
        if self.schema.has_secrets:
            kept = "kept from before: type to replace it" if self._token(typed) else "secret, stored encrypted"
            hints.append(kept if sealing.keys() else "secret, but the console lacks ROTA_SECRET_KEYS to encrypt it")
        elif "default" in self.schema and not has_secret({label: self.schema["default"]}):
            hints.append(f"default: {json.dumps(self.schema['default'], ensure_ascii=False):.80}")
        hints.append("required" if self._is_needed else None)
        field = Input(self.name, label, hint="; ".join(map(str, filter(None, hints))))
        if self.schema.has_secrets:
            return field._replace(kind="password")
        if all(choices := [_choices(each) for each in kinds]) and choices:
            return field._replace(kind="select", choices=[text_of(one) for each in choices for one in each])
        return field._replace(kind="textarea") if any(map(_is_nested, kinds)) else field

    @property
    def _is_needed(self) -> bool:
        return self.required and not (self.schema and self.schema.accepts(None))

    def _token(self, typed: Query) -> str:
        return typed.get(_SEALED + ".".join(self.path), "")

    def text(self, typed: Query) -> str:
        """What the user has typed."""
        if not self.schema.has_secrets:
            return typed.get(self.name, "")
        text = sealing.decrypt(token) if (token := self._token(typed)) else _MARK
        if not text.startswith(_MARK):
            raise self.field({}).empty()
        return text.removeprefix(_MARK)

    def value(self, typed: Query) -> Any:
        """The value as JSON, with secrets as plain text. A text that fits no type stays text, for `check_args` to report."""
        text, kinds = self.text(typed), _kinds(self.schema)
        if not text:
            if self._is_needed:
                raise self.field({}).empty()
            return None
        if all(each.get("type") == "string" for each in kinds):
            return text
        try:
            found = json.loads(text, parse_float=Digits)
        except (ValueError, RecursionError) as error:
            if all(map(_is_nested, kinds)):
                raise UsageError(
                    f"the field “{self.field({}).label}” is not valid JSON ({error}): correct it"
                ) from None
            return text
        return text if self.schema.accepts(text) and not self.schema.accepts(plain(found)) else found


def arguments_of(schema: Mapping[str, Any], depth: int = DEPTH) -> list[Argument]:
    """The arguments of a handler, the required ones first. Postgres keeps the order of only these."""
    whole = linked(schema)
    found = [*_arguments_in(whole, (), depth)]
    if (others := whole.get("additionalProperties", True)) is not False:
        rest = {"type": "object", "additionalProperties": others.source if isinstance(others, Schema) else others}
        found.append(Argument((), linked(rest | {"$defs": schema.get("$defs", {})}), required=False))
    return found


def _arguments_in(schema: Schema, path: tuple[str, ...], depth: int) -> Iterator[Argument]:
    properties, needed = schema.get("properties", {}), schema.get("required", ())
    for name in dict.fromkeys([*(each for each in needed if each in properties), *properties]):
        own, required = linked(properties[name] if isinstance(properties[name], dict) else {}), name in needed
        if required and own.get("properties") and depth > 1:
            yield from _arguments_in(own, (*path, name), depth - 1)
        else:
            yield Argument((*path, name), own, required)


def values_of(arguments: Sequence[Argument], typed: Query) -> dict[str, Any]:
    """The arguments in a form. An empty field leaves its argument to the handler's default."""
    args: dict[str, Any] = {}
    for each in arguments:
        parent = args
        for name in each.path[:-1]:
            parent = parent.setdefault(name, {})
        if not (each.required or each.text(typed)):
            continue
        value = each.value(typed)
        if each.path:
            parent[each.path[-1]] = value
        elif not isinstance(value, dict) or value.keys() & {other.path[0] for other in arguments if other.path}:
            raise UsageError("the field “Other arguments” takes a JSON object, with only names that have no field")
        else:
            args |= value
    return args


def text_of(value: Any) -> str:
    """A value as a user would type it."""
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)


def _kinds(schema: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """The alternatives of a union, except None."""
    if "anyOf" in schema:
        return [kind for each in schema["anyOf"] for kind in _kinds(each)]
    types = schema.get("type")
    kinds = [{**schema, "type": each} for each in types] if isinstance(types, list) else [schema]
    return [each for each in kinds if each.get("type") != "null"]


def _is_nested(kind: Mapping[str, Any]) -> bool:
    return kind.get("type") in {"array", "object"}


def _choices(kind: Mapping[str, Any]) -> Sequence[Any]:
    return (
        [True, False] if kind.get("type") == "boolean" else [kind["const"]] if "const" in kind else kind.get("enum", ())
    )


def _describe(kind: Mapping[str, Any]) -> str:
    if _choices(kind):
        return "a choice"
    if form := kind.get("format"):
        return _FORMATS.get(form, str(form))
    if not (name := kind.get("type")):
        return "JSON or text"
    fields = kind.get("properties") or (isinstance(items := kind.get("items"), dict) and items.get("properties"))
    return _TYPES.get(name, f"a {name}") + (f" with {', '.join(fields)}" if fields else "")
