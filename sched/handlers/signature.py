"""Reads a handler's signature: binds arguments to names, and derives their JSON Schema. Pure.

`rota.sched.handlers.annotations` converts each single value.
"""

import inspect
import json
import sys
import types
import typing
from collections import abc
from collections.abc import Callable, Mapping
from contextlib import nullcontext
from functools import lru_cache, partial
from typing import Annotated, Any

from rota.sched.base.arguments import quoted, without_values
from rota.sched.base.errors import UsageError
from rota.sched.base.json_schema import Schema, as_json, fault, is_simple, linked, parts, rounded
from rota.sched.base.sealing import SealError, is_seal, seal
from rota.sched.base.sizes import refuse_far_too_large
from rota.sched.base.storable import jsonb_place
from rota.sched.handlers.annotations import SIMPLE, Conversion, Unknown
from rota.sched.handlers.callables import innermost, signature_of
from rota.sched.handlers.context import Context
from rota.sched.handlers.exceptions import UnknownArgument
from rota.sched.handlers.round_trip import has_fields
from rota.sched.handlers.secret_places import refuse_plain
from rota.sched.model.limits.cost import check_cost
lazy from rota.sched.handlers.conversion import by_class, dumped_parts
lazy from rota.sched.handlers.secret_conversion import converter_of


def wants_context(function: Callable[..., Any]) -> bool:
    """Whether the first parameter is named `ctx`, or annotated as a `rota.Context`."""
    first = next(iter(signature_of(function).parameters.values()), None)
    return first is not None and (first.name == "ctx" or _is_context(function, first))


def parameters(function: Callable[..., Any], name: str) -> inspect.Signature:
    """Returns the signature without the context. Raises UsageError for parameters that cannot be passed by name."""
    signature = signature_of(function)
    all_of_them = list(signature.parameters.values())
    skip = int(wants_context(function))
    for p in all_of_them[:skip]:
        if p.kind not in {p.POSITIONAL_ONLY, p.POSITIONAL_OR_KEYWORD}:
            raise UsageError(
                f"handler {name}: parameter {p.name!r} is the context, which is passed by position: put it first, before any *"
            )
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
    hint = hint_of(function, parameter)
    if typing.get_origin(hint) is Annotated:
        hint = typing.get_args(hint)[0]
    if hint is not Unknown:
        return hint is Context
    # The name does not exist at run time, most often because Context is imported under TYPE_CHECKING.
    return _as_written(parameter).rsplit(".", 1)[-1] == "Context"


def _as_written(parameter: inspect.Parameter) -> str:
    return str(getattr(parameter.annotation, "__forward_arg__", parameter.annotation)).strip("'\"")


def hint_of(function: Callable[..., Any], parameter: inspect.Parameter) -> Any:
    """The annotation as an object. Any if there is none, Unknown if it uses a name that does not exist at run time.

    Resolves one parameter at a time, so that such a name does not hide the other annotations.
    """
    if parameter.annotation is parameter.empty:
        return Any
    names = getattr(innermost(function), "__globals__", {})
    holder = types.SimpleNamespace(__annotations__={parameter.name: parameter.annotation})
    try:
        return typing.get_type_hints(holder, globalns=names, include_extras=True)[parameter.name]
    except Exception:  # noqa: BLE001 - an annotation can be any expression, and Rota works without it
        return Unknown


def _result(function: Callable[..., Any]) -> inspect.Parameter:
    annotation = signature_of(function).return_annotation
    return inspect.Parameter("result", inspect.Parameter.KEYWORD_ONLY, annotation=annotation)


def return_hint(function: Callable[..., Any]) -> Any:
    """The return annotation as an object, as `hint_of` resolves it."""
    return hint_of(function, _result(function))


def result_conversion(function: Callable[..., Any]) -> Conversion:
    """Converts what the function of a step returns. Takes plain JSON if JSON cannot express the annotation."""
    inner, written = innermost(function), ""
    try:
        if isinstance(inner, type):
            hint: Any = inner
        else:
            hint, written = return_hint(function), _as_written(_result(function))
    except TypeError, ValueError:  # a builtin may have no signature
        hint = Any
    if typing.get_origin(hint) is abc.Generator and str(getattr(inner, "__module__", "")).startswith("rota."):
        hint = _own_hint(hint)
    if typing.get_origin(hint) in {abc.Awaitable, abc.Coroutine} and typing.get_args(hint):
        hint = typing.get_args(hint)[-1]
    try:
        return _conversion(hint, written)
    except TypeError:  # the annotation has a part without a hash
        return _conversion.__wrapped__(hint, written)


def _own_hint(plan: Any) -> Any:
    """The result type of a client's method, whose annotation is that of its plan. Any unless that type is public."""
    hint = typing.get_args(plan)[-1]
    kind = typing.get_args(hint)[0] if typing.get_origin(hint) is list else hint
    return hint if hasattr(sys.modules["rota"], getattr(kind, "__name__", "")) else Any


@lru_cache(maxsize=4096)
def _conversion(hint: Any, written: str) -> Conversion:
    return Conversion.of_result(hint, written)


class Arguments:
    """Converts the arguments of one handler: from a call to JSON, and from JSON back to the annotated types.

    Raises UsageError for an annotation that JSON cannot express.

    signature: the parameters that a job can pass.
    schema: their JSON Schema. An argument without an annotation accepts any value.
    simple: the class of each argument that is annotated as plain `str` or `int`, for the fast path.
    order: the names in an order that no store has to record. Empty for a handler with `**kwargs`, which sees the caller's order.
    looks_ahead: an unquoted annotation has a name that does not exist yet.
    """

    def __init__(self, function: Callable[..., Any], handler: str) -> None:
        self._function, self._handler = function, handler
        self._conversions: dict[str, Conversion] = {}
        whole = parameters(function, handler)
        self.looks_ahead = any(
            hint_of(function, each) is Unknown and not isinstance(each.annotation, str)
            for each in whole.parameters.values()
        )
        self.signature = whole.replace(parameters=[each for each in whole.parameters.values() if self._add(each)])
        kept = self.signature.parameters
        self._more = next((name for name in kept if kept[name].kind is inspect.Parameter.VAR_KEYWORD), "")
        schemas = {name: each.schema for name, each in self._conversions.items()}
        converters = {name: each.converter for name, each in self._conversions.items() if each.converter}
        named = [name for name in kept if name != self._more]
        self.schema: dict[str, Any] = {
            "type": "object",
            "properties": {name: schemas[name] for name in named},
            "required": [name for name in named if kept[name].default is inspect.Parameter.empty],
            "additionalProperties": (schemas[self._more] or True) if self._more else False,
        }
        if definitions := {key: value for each in converters.values() for key, value in each.definitions.items()}:
            self.schema["$defs"] = definitions
        self._accepted, self._required = linked(self.schema), set(self.schema["required"])
        self.order = [] if self._more else sorted(named, key=jsonb_place)
        plain = [name for name in named if name not in converters]
        self.simple = {name: kind for name in plain for kind in (int, str) if schemas[name] == SIMPLE[kind]}

    def _add(self, parameter: inspect.Parameter) -> bool:
        """Chooses how to convert a parameter's values. Returns False if jobs cannot pass the parameter.

        Jobs cannot pass a parameter that a partial supplies and that JSON cannot express, such as a connection.
        """
        name, hint = parameter.name, hint_of(self._function, parameter)
        if isinstance(hint, typing.ParamSpecKwargs) or "Unpack" in str(typing.get_origin(hint)):
            hint = Any  # `**more: Unpack[...]` and `**more: P.kwargs` do not annotate single values
        try:
            self._conversions[name] = Conversion(hint, name, _as_written(parameter), argument=True)
        except UsageError as error:
            if isinstance(inner := inspect.unwrap(self._function), partial) and name in inner.keywords:
                return False
            raise UsageError(
                f"handler {self._handler}: parameter {name!r} is annotated with {error}"
            ) from error.__cause__
        return True

    def plainly_valid(self, args: dict[str, Any]) -> bool:
        """Recognizes the most common valid arguments: text and whole numbers where the schema wants them.

        If it returns False, the full checks decide. They take much longer.
        """
        for name, value in args.items():
            if type(value) is not self.simple.get(name) or not is_simple(value):
                return False
        return args.keys() >= self._required

    def dump(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        """Returns a call's arguments by name, as a copy in JSON. The handler fills in defaults.

        Raises UsageError if they do not match the signature, or would reach the handler changed.
        """
        try:
            given = self.signature.bind(*args, **kwargs).arguments
        except TypeError as error:
            takes = ", ".join(map(str, self.signature.parameters.values())) or "no arguments"
            raise UsageError(f"handler {self._handler}: {error}: it takes {takes}") from None
        given |= given.pop(self._more, {})
        if self.plainly_valid(given):
            return given
        refuse_far_too_large(given)
        values = {name: self._of(name).as_json(value, self._path(name)) for name, value in given.items()}
        _check_fit(self._accepted, values, self._handler, exact=False)  # the next steps compare the numbers
        return {
            name: None
            if self._takes_none(name, value)
            else self._of(name).checked(given[name], value, self._path(name))
            for name, value in values.items()
        }

    def load(self, args: Mapping[str, Any]) -> dict[str, Any]:
        """Returns stored arguments with the annotated types. Raises UnknownArgument for one that does not fit."""
        if not self._more and (unknown := args.keys() - self.signature.parameters.keys()):
            why = f"handler {self._handler} has no argument {quoted(min(unknown))}: add it, or redrive with new args"
            raise UnknownArgument(f"the job does not fit its handler: {why}")
        try:
            return {name: self._load(name, value) for name, value in args.items()}
        except SealError as error:
            raise UnknownArgument(str(error)) from None
        except UsageError as error:
            raise UnknownArgument(f"the job does not fit its handler: {error}") from None

    def _load(self, name: str, value: Any) -> Any:
        if is_seal(value) and not ((converter := self._of(name).converter) and converter.has_secrets):
            raise _not_secret(self._path(name))
        return None if self._takes_none(name, value) else self._of(name).load(value, self._path(name))

    def _takes_none(self, name: str, value: Any) -> bool:
        """Whether a value is the None of a parameter such as `note: str = None`."""
        plain = value is None and self._of(name).converter is None
        return plain and name in self.signature.parameters and self.signature.parameters[name].default is None

    def _of(self, argument: str) -> Conversion:
        return self._conversions[argument if argument in self.signature.parameters else self._more]

    def _path(self, argument: str) -> str:
        return f"argument {self._handler}.{argument}"


def check_args(schema: Mapping[str, Any], args: Mapping[str, Any], handler_name: str) -> None:
    """Raises UsageError if `args` do not match a handler's schema (`Arguments.schema`), or have a secret as plain text.

    Workers write the schemas of their handlers to the store, so a client can check arguments without the handler's
    code. A cost that can never fit its limit does not match either.
    """
    _check_fit(schema := linked(schema), args, handler_name, exact=True)
    refuse_plain(schema, args, handler_name)
    for name, its_schema, value in parts(schema, args):
        if is_seal(value) and not its_schema.has_secrets:
            raise _not_secret(f"argument {handler_name}.{name}")


def _not_secret(path: str) -> UsageError:
    return UsageError(f"{path} is encrypted: annotate it as SecretStr or SecretBytes")


def _check_fit(schema: Schema, args: Mapping[str, Any], handler_name: str, *, exact: bool) -> None:
    """With `exact`, a number that would be rounded does not fit either."""
    found = fault(schema, args) or (rounded(schema, args) if exact else None)
    if found is None:
        if "cost" in schema:
            check_cost(schema["cost"], args, handler_name)
        return
    takes = ", ".join(schema.get("properties", ())) or "none"
    if found.steps or found.keyword not in {"required", "additionalProperties"}:
        secret = any(its.has_secrets for name, its, _ in parts(schema, args) if name in found.steps[:1])
        with without_values() if secret else nullcontext():
            raise UsageError(f"argument {found.text(handler_name)}")
    if found.keyword == "required":
        raise UsageError(f"handler {handler_name} needs the argument {found.name!r}: give it (it takes {takes})")
    raise UsageError(f"handler {handler_name} has no argument {found.name!r}: leave it out (it takes {takes})")


def by_name(args: Any) -> Any:
    """Returns the new arguments of an update or redrive as JSON, with encrypted secrets. The client does not know their annotations.

    Raises UsageError if JSON would lose a part of an object.
    """
    refuse_far_too_large(args)
    dumped = as_json(args, "args")
    return args if dumped is args else json.loads(json.dumps(_with_objects(args, dumped, "args"), default=seal))


def _with_objects(value: Any, dumped: Any, path: str) -> Any:
    """Returns the JSON of a value, in which the class of each object has checked and converted that object."""
    if has_fields(value) or hasattr(value, "get_secret_value"):
        return by_class(value, path, converter_of)
    for part, step in dumped_parts(value, dumped):
        dumped[step] = _with_objects(
            part, dumped[step], f"{path}[{step}]" if isinstance(step, int) else f"{path}.{step}"
        )
    return dumped
