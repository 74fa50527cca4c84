"""Chooses by an annotation how its values become JSON, and come back. Pure."""

import typing
from collections import abc
from typing import Any, Literal, Union

from rota.sched.base import plain_json
from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.base.json_schema import as_json, check_json, linked
lazy from rota.sched.handlers.conversion import Converter
lazy from rota.sched.handlers.secret_conversion import converter_of


class Unknown:
    """Stands for an annotation that uses a name that does not exist at run time."""


_LISTS = {list, abc.Sequence, abc.Collection, abc.Iterable}
_OBJECTS = {dict, abc.Mapping}
SIMPLE: dict[Any, dict[str, Any]] = {
    int: {"type": "integer"},
    float: {"type": "number"},
    str: {"type": "string"},
    bool: {"type": "boolean"},
    type(None): {"type": "null"},
    **{kind: {"type": "array"} for kind in _LISTS},
    **{kind: {"type": "object"} for kind in _OBJECTS},
    **{kind: {} for kind in (Any, object, Unknown)},
}


class Conversion:
    """Converts the values of one annotation to JSON and back: an argument, the result of a step, or a signal.

    Raises UsageError if JSON cannot express the annotation.

    written: the annotation as text, for messages.
    argument: take secrets, and refuse a key for which a class has no field. Otherwise `load` drops that key.
    """

    ignored: str | None = None
    """Why a result is taken as plain JSON, although it has an annotation."""

    def __init__(self, hint: Any = Any, name: str = "value", written: str = "", *, argument: bool = False) -> None:
        self._unknown = written if hint is Unknown else None
        self.converter: Converter | None = None
        if (schema := plain_schema(hint)) is None:
            self.converter = converter_of(hint, name, closed=True) if argument else Converter(hint, name)
            schema = self.converter.schema
        self.schema: dict[str, Any] = schema
        self._plain = plain_json.PlainJson(linked({} if self.converter else schema))

    @classmethod
    def of_result(cls, hint: Any, written: str = "") -> Conversion:
        """Takes plain JSON if JSON cannot express the annotation."""
        try:
            return cls(hint, "result", written)
        except UsageError as error:
            (plain := cls()).ignored = f"Rota cannot use its annotation, {error}"
            return plain

    def as_json(self, value: Any, path: str) -> Any:
        """The first half of `dump`. Raises UsageError if JSON cannot express the value."""
        if self.converter:
            value = self.converter.dump_argument(value, path)
        try:
            check_json(value, path)
        except UsageError:
            if self.ignored:
                raise UsageError(f"{path} is {quoted(value)}, which is not JSON, and {self.ignored}") from None
            if self._unknown is None:
                raise
            as_json(value, path)  # raises if an annotation would not help
            raise UsageError(
                f"{path} is {quoted(value)}, but its annotation {self._unknown!r} does not exist at run time: "
                "import the name above the handler and outside of `if TYPE_CHECKING`, or pass plain JSON"
            ) from None
        return value

    def checked(self, given: Any, dumped: Any, path: str) -> Any:
        """The second half of `dump`. Raises UsageError if `load` would not return the given value."""
        if self.converter is None:
            return self._plain.dump(dumped, path)
        return self.converter.checked(given, dumped, path)

    def dump(self, value: Any, path: str, limit: int) -> str:
        """Returns a value as JSON text. Raises UsageError if it would change, or has more than `limit` bytes."""
        return plain_json.as_text(value, path, limit, lambda: self.checked(value, self.as_json(value, path), path))

    def load(self, value: Any, path: str) -> Any:
        """Returns JSON with the annotated type. Raises UsageError if it does not fit."""
        return (self.converter or self._plain).load(value, path)


def plain_schema(hint: Any) -> dict[str, Any] | None:
    """The schema of an annotation. {} accepts anything. None if the annotation is not plain JSON."""
    origin, inner = typing.get_origin(hint), typing.get_args(hint)
    bare = origin if origin and not inner else hint  # for example, typing.List is a list
    if isinstance(bare, type) and bare in SIMPLE:
        return dict(SIMPLE[bare])
    if origin is Union:
        options = [plain_schema(each) for each in inner]
        return None if None in options else {} if {} in options else {"anyOf": options}
    if origin is Literal and all(type(each) in {str, int, bool, type(None)} for each in inner):
        return {"enum": list(inner)}
    if origin in _LISTS and (items := plain_schema(inner[0])) is not None:
        return {"type": "array", "items": items}
    if origin in _OBJECTS and inner[0] is str and (values := plain_schema(inner[1])) is not None:
        return {"type": "object", "additionalProperties": values}
    return None
