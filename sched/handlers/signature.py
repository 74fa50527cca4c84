"""Reads a handler's signature: binds arguments to names, and derives their JSON Schema. Pure.

Most arguments are plain JSON (`rota.sched.handlers.plain_json`). `rota.sched.handlers.conversion` converts the others.
"""

from __future__ import annotations

import inspect
import types
import typing
from collections import abc
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, Literal, Union

from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.base.json_schema import as_json, check_json, fault, is_simple, linked, rounded
from rota.sched.handlers import plain_json
from rota.sched.handlers.callables import declared
from rota.sched.handlers.context import Context

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from rota.sched.handlers.conversion import Conversion


class _Unknown:
    """Stands for an annotation that uses a name that does not exist at run time."""


_LISTS = {list, abc.Sequence, abc.Collection, abc.Iterable}
_OBJECTS = {dict, abc.Mapping}
_SIMPLE: dict[Any, dict[str, Any]] = {
    int: {"type": "integer"},
    float: {"type": "number"},
    str: {"type": "string"},
    bool: {"type": "boolean"},
    type(None): {"type": "null"},
    **{kind: {"type": "array"} for kind in _LISTS},
    **{kind: {"type": "object"} for kind in _OBJECTS},
    **{kind: {} for kind in (Any, object, _Unknown)},
}


def wants_context(function: Callable[..., Any]) -> bool:
    """Whether the first parameter is named `ctx`, or annotated as a `rota.Context`."""
    first = next(iter(inspect.signature(function).parameters.values()), None)
    return first is not None and (first.name == "ctx" or _is_context(function, first))


def parameters(function: Callable[..., Any], name: str) -> inspect.Signature:
    """Returns the signature without the context. Raises UsageError for parameters that cannot be passed by name."""
    signature = inspect.signature(function)
    all_of_them = list(signature.parameters.values())
    skip = int(wants_context(function))
    for p in all_of_them[:skip]:
        if p.kind not in {p.POSITIONAL_ONLY, p.POSITIONAL_OR_KEYWORD}:
            raise UsageError(f"handler {name}: parameter {p.name!r} is passed by position: put it first, before any *")
    for p in all_of_them[skip:]:
        if p.kind in {p.POSITIONAL_ONLY, p.VAR_POSITIONAL}:
            raise UsageError(
                f"handler {name}: parameter {p.name!r} is positional-only, but a job's arguments are passed by name: "
                "make it an ordinary parameter"
            )
        if p.name == "ctx" or _is_context(function, p):
            raise UsageError(f"handler {name}: parameter {p.name!r} is the context: put it first")
    return signature.replace(parameters=all_of_them[skip:])


def _is_context(function: Callable[..., Any], parameter: inspect.Parameter) -> bool:
    hint = _hint(function, parameter)
    if typing.get_origin(hint) is Annotated:
        hint = typing.get_args(hint)[0]
    if hint is not _Unknown:
        return hint is Context
    # The name does not exist at run time, most often because Context is imported under TYPE_CHECKING.
    return str(parameter.annotation).strip("'\"").rsplit(".", 1)[-1] == "Context"


def _hint(function: Callable[..., Any], parameter: inspect.Parameter) -> Any:
    """The annotation as an object. Any if there is none, _Unknown if it uses a name that does not exist at run time.

    Resolves one parameter at a time, so that such a name does not hide the other annotations.
    """
    if parameter.annotation is parameter.empty:
        return Any
    names = getattr(declared(function), "__globals__", {})
    holder = types.SimpleNamespace(__annotations__={parameter.name: parameter.annotation})
    try:
        return typing.get_type_hints(holder, globalns=names, include_extras=True)[parameter.name]
    except Exception:  # noqa: BLE001 - an annotation can be any expression, and Rota works without it
        return _Unknown


def return_hint(function: Callable[..., Any]) -> Any:
    """The return annotation as an object, as `_hint` resolves it."""
    annotation = inspect.signature(function).return_annotation
    return _hint(function, inspect.Parameter("result", inspect.Parameter.KEYWORD_ONLY, annotation=annotation))


def _argument_hints(function: Callable[..., Any], signature: inspect.Signature) -> dict[str, Any]:
    """The annotation of each parameter's values. `**more: Unpack[...]` and `**more: P.kwargs` have none."""
    hints = {p.name: _hint(function, p) for p in signature.parameters.values()}
    return {
        name: Any if isinstance(hint, typing.ParamSpecKwargs) or "Unpack" in str(typing.get_origin(hint)) else hint
        for name, hint in hints.items()
    }


def _taker(signature: inspect.Signature, argument: str) -> str:
    """The name of the parameter that takes an argument. Empty if there is none."""
    if argument in signature.parameters:
        return argument
    return next((p.name for p in signature.parameters.values() if p.kind is p.VAR_KEYWORD), "")


def bind(signature: inspect.Signature, name: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
    """Returns a call's arguments by name. The handler fills in defaults."""
    try:
        bound = signature.bind(*args, **kwargs)
    except TypeError as error:
        takes = ", ".join(str(each) for each in signature.parameters.values()) or "no arguments"
        raise UsageError(f"handler {name}: {error}: it takes {takes}") from None
    values: dict[str, Any] = {}
    for key, value in bound.arguments.items():
        if signature.parameters[key].kind is inspect.Parameter.VAR_KEYWORD:
            values.update(value)
        else:
            values[key] = value
    return values


def simple_types(schema: Mapping[str, Any]) -> dict[str, type]:
    """The arguments that take any text, or any whole number, each with its class."""
    return {name: kind for name, each in schema["properties"].items() for kind in (int, str) if each == _SIMPLE[kind]}


def quick_check(schema: Mapping[str, Any]) -> Callable[[dict[str, Any]], bool]:
    """Returns a function that recognizes the most common valid arguments: text and whole numbers where the schema wants them.

    If it returns False, the full checks decide. They take much longer.
    """
    kinds, required = simple_types(schema), set(schema["required"])

    def valid(args: dict[str, Any]) -> bool:
        for name, value in args.items():
            if type(value) is not kinds.get(name) or not is_simple(value):
                return False
        return args.keys() >= required

    return valid


def check_plain(
    function: Callable[..., Any], signature: inspect.Signature, name: str, values: Mapping[str, Any]
) -> None:
    """Raises UsageError for an argument that is not JSON."""
    for key, value in values.items():
        path = f"argument {name}.{key}"
        try:
            check_json(value, path)
        except UsageError:
            parameter = signature.parameters.get(key)
            if parameter is None or _hint(function, parameter) is not _Unknown:
                raise
            as_json(value, path)  # raises if an annotation would not help
            raise UsageError(
                f"{path} is {quoted(value)}, but its annotation {parameter.annotation!r} does not exist at run time: "
                "import the name above the handler and outside of `if TYPE_CHECKING`, or pass plain JSON"
            ) from None


def conversion(function: Callable[..., Any], signature: inspect.Signature, name: str) -> Conversion | None:
    """Returns the conversion of the arguments whose annotations are not plain JSON. None if there are none.

    Raises UsageError for an annotation that JSON cannot express, unless a call can leave the parameter out.
    """
    hints = {key: hint for key, hint in _argument_hints(function, signature).items() if plain_schema(hint) is None}
    if not hints:
        return None
    from rota.sched.handlers.conversion import Conversion  # noqa: PLC0415 - imports pydantic, which takes 50 ms

    optional = [p.name for p in signature.parameters.values() if p.default is not p.empty or p.kind is p.VAR_KEYWORD]
    return Conversion(hints, name, optional, partial(_taker, signature))


class PlainArguments:
    """The arguments of one handler that `converted` does not convert."""

    def __init__(
        self, function: Callable[..., Any], signature: inspect.Signature, name: str, converted: Conversion | None
    ) -> None:
        self._signature = signature
        self._name = name
        hints = _argument_hints(function, signature).items()
        self._schemas = {key: plain_schema(hint) or {} for key, hint in hints if key not in (converted or ())}

    def dump(self, args: Mapping[str, Any]) -> dict[str, Any]:
        """Returns a copy of valid JSON arguments. Raises UsageError for one that would reach the handler changed."""
        return {name: self._apply(plain_json.dump, name, value) for name, value in args.items()}

    def load(self, args: Mapping[str, Any]) -> dict[str, Any]:
        """Returns stored arguments with the annotated types. Raises UsageError for one that does not fit."""
        return {name: self._apply(plain_json.load, name, value) for name, value in args.items()}

    def _apply(self, convert: Callable[[Mapping[str, Any], Any, str], Any], name: str, value: Any) -> Any:
        taker = _taker(self._signature, name)
        if taker not in self._schemas or (value is None and self._signature.parameters[taker].default is None):
            return value  # `note: str = None` takes None
        return convert(self._schemas[taker], value, f"argument {self._name}.{name}")


def args_schema(
    function: Callable[..., Any], signature: inspect.Signature, converted: Conversion | None
) -> dict[str, Any]:
    """The JSON Schema of a handler's arguments, from its annotations. An argument without one accepts any value."""
    properties = {name: plain_schema(hint) for name, hint in _argument_hints(function, signature).items()}
    properties |= converted.schemas if converted else {}
    more = _taker(signature, "")
    extra = (properties.pop(more) or True) if more else False
    required = [name for name in properties if signature.parameters[name].default is inspect.Parameter.empty]
    schema = {"type": "object", "properties": properties, "required": required, "additionalProperties": extra}
    return schema | {"$defs": converted.definitions} if converted and converted.definitions else schema


def plain_schema(hint: Any) -> dict[str, Any] | None:
    """The schema of an annotation. {} accepts anything. None if the annotation is not plain JSON."""
    origin, inner = typing.get_origin(hint), typing.get_args(hint)
    bare = origin if origin and not inner else hint  # for example, typing.List is a list
    if isinstance(bare, type) and bare in _SIMPLE:
        return dict(_SIMPLE[bare])
    if origin in {Union, types.UnionType}:
        options = [plain_schema(each) for each in inner]
        return None if None in options else {} if {} in options else {"anyOf": options}
    if origin is Literal and all(type(each) in {str, int, bool, type(None)} for each in inner):
        return {"enum": list(inner)}
    if origin in _LISTS and (items := plain_schema(inner[0])) is not None:
        return {"type": "array", "items": items}
    if origin in _OBJECTS and inner[0] is str and (members := plain_schema(inner[1])) is not None:
        return {"type": "object", "additionalProperties": members}
    return None


def check_args(schema: Mapping[str, Any], args: Mapping[str, Any], handler_name: str, *, exact: bool = True) -> None:
    """Raises UsageError if `args` do not match a handler's schema, as returned by `args_schema`.

    The store keeps the schema of each handler that a worker has announced. With `exact`, a number that would be rounded
    does not match either.
    """
    schema = linked(schema)
    found = fault(schema, args) or (rounded(schema, args) if exact else None)
    if found is None:
        return
    takes = ", ".join(schema.get("properties", ())) or "none"
    if found.steps or found.keyword not in {"required", "additionalProperties"}:
        raise UsageError(f"argument {found.text(handler_name)}")
    if found.keyword == "required":
        raise UsageError(f"handler {handler_name} needs the argument {found.name!r}: give it (it takes {takes})")
    raise UsageError(f"handler {handler_name} has no argument {found.name!r}: leave it out (it takes {takes})")
