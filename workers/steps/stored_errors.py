"""Turns the error of a step into JSON, and builds it again at a resume.

The error comes back with its class, its arguments, its attributes and its cause. Its constructor is not called, and
nothing is unpickled. A part that JSON cannot keep, such as the response of an HTTP client,
comes back as a `Lost`. Any use of that ends the run, because the handler could otherwise take another path.
"""

import builtins
import json
import math
import sys
from collections import abc
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import is_dataclass
from datetime import datetime
from enum import Enum
from functools import cache, reduce
from importlib import import_module
from types import FunctionType, MemberDescriptorType, ModuleType
from typing import Any, NoReturn
from zoneinfo import ZoneInfo

from rota.sched.base.errors import UsageError
from rota.sched.base.known_secrets import hide
from rota.sched.handlers.annotations import Conversion
from rota.sched.handlers.exceptions import UnknownArgument
lazy import pydantic

_SIZE, _DEPTH, _TEXT = 100_000, 8, 20_000
"""The most characters and levels of an error's data, and the most characters of its text."""
_CAUSES = 50
_ARITHMETIC = "add sub mul matmul truediv floordiv mod divmod pow lshift rshift and or xor"
_OTHERS = "bool lt le gt ge len iter next reversed getitem contains call enter exit int float index neg abs round bytes fspath"
_OPERATORS = [
    f"__{name}__" for name in (*_OTHERS.split(), *(side + each for each in _ARITHMETIC.split() for side in ("", "r")))
]


class Lost:
    """Stands for an object that was not stored. It has only the object's class, its text, and its numbers and flags."""

    __slots__ = ("_rota_data", "_rota_refuse")
    _rota_data: dict[str, Any]
    _rota_refuse: Callable[[str], BaseException]

    @staticmethod
    def of(data: dict[str, Any], refuse: Callable[[str], BaseException]) -> Lost:
        """Returns one that has the same operators as the object, and refuses their use."""
        operators = dict.fromkeys([*data.get("operators", ()), "__eq__", "__hash__"], Lost._refuse)
        kind = type("Lost", (Lost,), {**operators, "__slots__": ()})
        if shape := data.get("shape"):  # or `match` would skip it without any use
            getattr(abc, shape).register(kind)
        lost: Lost = kind()
        lost._rota_data, lost._rota_refuse = data, refuse
        return lost

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        with suppress(LookupError):
            return _find(self._rota_data["lost"])
        return Lost

    def __str__(self) -> str:
        return self._refuse() if (text := self._rota_data["text"]) is None else str(text)

    def __repr__(self) -> str:
        return self._rota_data.get("repr") or f"<{self._rota_data['lost']}, not stored>"

    def __getattr__(self, name: str) -> Any:
        if name in (numbers := self._rota_data["numbers"]):
            return numbers[name]
        if name.startswith("__") and name != "__dict__":
            raise AttributeError(name)
        raise self._rota_refuse(f".{name}")

    def _refuse(self, *_: object, **__: object) -> NoReturn:
        raise self._rota_refuse("")


class Packer:
    """Returns the JSON for an error and its parts."""

    def __init__(self) -> None:
        self._left, self._causes = _SIZE, _CAUSES

    def error(self, error: BaseException, depth: int = 0) -> dict[str, Any]:
        kind = type(error)
        slots = {name: value for name, _ in _slots(kind) if (value := getattr(error, name, None)) is not None}
        attributes = {name: value for name, value in vars(error).items() if not name.startswith("_rota_")}
        args = (error.message, list(error.exceptions)) if isinstance(error, BaseExceptionGroup) else error.args
        chained = {"__cause__": error.__cause__, "__context__": error.__context__}
        return {
            "class": _path(kind),
            "base": _path(next(each for each in kind.__mro__ if _has_path(each))),
            "text": _text(error),
            "args": [self._value(each, depth + 1) for each in args],
            "attributes": {name: self._value(each, depth + 1) for name, each in (slots | attributes).items()},
            "links": self._chained(chained, depth),
            "same": {
                name: other
                for name, each in vars(error).items()
                for other in chained
                if each is chained[other] is not None
            },
            "suppress": error.__suppress_context__,
        }

    def _chained(self, chained: dict[str, BaseException | None], depth: int) -> dict[str, Any]:
        """The cause and the context of an error. None stands for a context that is the cause."""
        packed: dict[str, Any] = {}
        for name, each in chained.items():
            if packed and each is chained["__cause__"]:
                packed[name] = None
            elif each is not None and depth < _DEPTH and (depth or self._causes > 0):
                self._causes -= not depth
                packed[name] = self.error(each, depth and depth + 3)  # the chain of the step's own error stays whole
        return packed

    def _value(self, value: Any, depth: int) -> Any:  # noqa: C901, PLR0911 - one for each kind
        kind = type(value)
        self._left -= 10
        if _is_number(value):
            return value
        if issubclass(kind, Lost):
            return value._rota_data  # noqa: SLF001 - a name that the lost object cannot have
        if kind.__module__ == "django.utils.functional" and kind.__name__ == "__proxy__":  # a lazy translation
            return self._value(str(value), depth)
        if kind is float:
            return {"float": repr(value)}
        if name := _global_name(value):
            return {"global": name}
        if kind in {str, bytes} and self._keeps(value):
            return hide(value) if kind is str else {"bytes": hide(value.decode("latin-1"))}
        if depth <= _DEPTH and self._left > 0:
            if kind in {dict, list, tuple, set, frozenset} and 20 * len(value) < self._left:
                items = [self._value(each, depth + 1) for each in value]
                if kind in {list, tuple} or '{"lost":' not in json.dumps(items):  # a Lost has no hash
                    values = [self._value(each, depth + 1) for each in value.values()] if kind is dict else []
                    return {kind.__name__: list(zip(items, values, strict=True)) if kind is dict else items}
            if isinstance(value, BaseException | type):
                return {"type": _path(value)} if isinstance(value, type) else {"error": self.error(value, depth)}
            with suppress(Exception):  # the serializers of a user's class may raise anything
                if kind.__module__ != "builtins" and _has_path(kind):
                    return self._object(value)
        attributes = getattr(value, "__dict__", {}) if self._left > 0 else {}
        numbers = {name: each for name, each in attributes.items() if type(name) is str and _is_number(each)}
        self._left -= 20 * len(numbers)
        whole = kind.__module__ != "builtins" and len(text := _text(value)) < _TEXT and self._keeps(text)
        shown = _text(value, repr)
        shown = shown if len(shown) < _TEXT and self._keeps(shown) else ""
        operators = [name for name in _OPERATORS if any(name in vars(each) for each in kind.__mro__[:-1])]
        self._left -= 15 * len(operators)
        return {
            "lost": _path(kind),
            "text": text if whole else None,
            "repr": shown,
            "numbers": numbers,
            "operators": operators,
            "shape": next((each.__name__ for each in (abc.Mapping, abc.Sequence) if issubclass(kind, each)), None),
        }

    def _object(self, value: Any) -> dict[str, Any]:
        """Converts an object like the result of a step. Raises an error if it would not come back equal."""
        kind = type(value)
        try:
            form, dumped = "json", Conversion(kind).dump(value, "value", self._left)
        except UsageError:
            # Rota refuses a whole class for one field that may have bytes, such as the answer of a model. This object may have none.
            if not is_dataclass(kind):
                raise
            adapter = pydantic.TypeAdapter(kind)
            form, dumped = "pydantic", adapter.dump_json(value, warnings="error").decode()
            if len(dumped) > self._left or adapter.validate_json(dumped) != value:
                raise
        self._left -= len(dumped := hide(dumped))
        zone = getattr(value.tzinfo, "key", None) if kind is datetime else None
        return {"object": _path(kind), form: json.loads(dumped), "zone": zone}

    def _keeps(self, text: str | bytes) -> bool:
        fits = len(text) <= self._left
        self._left -= fits * len(text)
        return fits


def rebuilt(data: dict[str, Any], refuse: Callable[[str], BaseException], path: str = "error") -> BaseException:
    """Builds an error from its JSON. Raises UnknownArgument if this code lacks its class.

    refuse: returns the exception for the use of a lost part. It gets the path of that part.
    """
    try:
        kind = _find(data["base"])
        if data["class"] != data["base"]:  # a function has defined it, perhaps several times
            kinds = tuple(each for each in _subclasses(kind) if _path(each) == data["class"] and not _is_copy(each))
            kind = kinds[0] if len(kinds) == 1 else _copy(data["class"], kinds or (kind,))
        differs = _text(_built(kind, data, lambda _: AttributeError(), path)) != data["text"]
        error = _built(_with_stored_text(kind) if differs else kind, data, refuse, path)
        if differs:
            whole = Lost.of({"lost": "builtins:str", "text": None, "numbers": {}}, lambda _: refuse(f"str({path})"))
            vars(error)["_rota_text"] = whole if len(data["text"]) >= _TEXT else data["text"]
        for name, other in data["links"].items():
            with suppress(TypeError):  # it cannot be built
                object.__setattr__(error, name, rebuilt(other, refuse, f"{path}.{name}") if other else error.__cause__)
        vars(error).update({name: each for name, other in data["same"].items() if (each := getattr(error, other))})
        object.__setattr__(error, "__suppress_context__", data["suppress"])
    except LookupError as error:
        raise UnknownArgument(
            f"it needs {error}, which this code lacks: keep that name, for example by an import"
        ) from None
    return error


@cache
def _with_stored_text(kind: Any) -> type:
    """A subclass with the same name whose instances have a stored text, for a `__str__` that needs a lost part."""
    return _copy(_path(kind), (kind,), __str__=lambda error: str(vars(error)["_rota_text"]))


def _built(kind: Any, data: dict[str, Any], refuse: Callable[[str], BaseException], path: str) -> BaseException:
    args = [_value(each, refuse, f"{path}.args[{n}]") for n, each in enumerate(data["args"])]
    base: Any = next(each for each in kind.__mro__ if each.__module__ == "builtins")
    if not issubclass(kind, BaseException):
        raise LookupError(data["class"])  # noqa: TRY004 - that name is something else now
    error: BaseException = base.__new__(kind, *(args if issubclass(kind, BaseExceptionGroup) else ()))
    object.__setattr__(error, "args", tuple(args))
    slots = dict(_slots(kind))
    for name, each in data["attributes"].items():
        value = _value(each, refuse, f"{path}.{name.lstrip('_')}")
        with suppress(AttributeError):  # the slots of a group are read-only
            slots[name].__set__(error, value) if name in slots else vars(error).update({name: value})
    return error


def _value(data: Any, refuse: Callable[[str], BaseException], path: str) -> Any:  # noqa: PLR0911 - one for each kind
    match data:
        case {"bytes": text}:
            return text.encode("latin-1")
        case {"float": text}:
            return float(text)
        case {"list": items} | {"tuple": items} | {"set": items} | {"frozenset": items}:
            kind = getattr(builtins, next(iter(data)))
            return kind(_value(each, refuse, f"{path}[{n}]") for n, each in enumerate(items))
        case {"dict": items}:
            return {_value(k, refuse, path): _value(v, refuse, f"{path}[{k!r}]") for k, v in items}
        case {"error": error}:
            with suppress(TypeError):  # it cannot be built
                return rebuilt(error, refuse, path)
            data = {"lost": error["class"], "text": error["text"], "numbers": {}}
        case {"type": name} | {"global": name}:
            with suppress(LookupError):
                return _find(name, type if "type" in data else object)
            data = {"lost": "builtins:object", "text": None, "numbers": {}}
        case {"object": name, "pydantic": dumped}:
            return pydantic.TypeAdapter(_find(name)).validate_json(json.dumps(dumped))
        case {"object": name, "json": dumped}:
            value = Conversion(_find(name)).load(dumped, path)
            return value.astimezone(ZoneInfo(data["zone"])) if data["zone"] else value
    return Lost.of(data, lambda part: refuse(path + part)) if isinstance(data, dict) else data


def _is_number(value: object) -> bool:
    return value is None or type(value) in {bool, int} or (type(value) is float and math.isfinite(value))


def _global_name(value: Any) -> str | None:
    """The path of an enum's constant, a function or a sentinel. A handler may compare these with `is`."""
    paths: Iterable[str] = ()
    if isinstance(value, Enum):
        paths = [f"{_path(type(value))}.{value.name}"]
    elif isinstance(value, FunctionType):
        paths = [f"{value.__module__}:{value.__qualname__}"]
    elif type(value) is object:
        modules = [(name, vars(each)) for name, each in sys.modules.copy().items() if type(each) is ModuleType]
        paths = (
            f"{module}:{name}" for module, names in modules for name, each in names.copy().items() if each is value
        )
    for path in paths:
        with suppress(LookupError):
            if _find(path, object) is value:
                return path
    return None


def _text(value: object, way: Callable[[object], str] = str) -> str:
    try:
        return hide(way(value))[:_TEXT]
    except Exception:  # noqa: BLE001 - a user's __str__
        return ""


def _slots(kind: type) -> Iterator[tuple[str, Any]]:
    """The attributes that are not in an error's `__dict__`, such as `errno`."""
    for each in kind.__mro__:
        for name, slot in vars(each).items():
            if (type(slot) is MemberDescriptorType and not name.startswith("__")) or name == "characters_written":
                yield name, slot


def _path(kind: type) -> str:
    return f"{kind.__module__}:{kind.__qualname__}"


def _find(path: str, of_type: type = type) -> Any:
    """The class or other object with this path. Raises LookupError if there is none."""
    module, name = path.split(":", 1)
    with suppress(ImportError, AttributeError):
        if not module.endswith(".__main__") and isinstance(
            kind := reduce(getattr, name.split("."), import_module(module)), of_type
        ):
            return kind
    raise LookupError(f"the class {module}.{name}")


def _has_path(kind: type) -> bool:
    with suppress(LookupError):
        return _find(_path(kind)) is kind
    return False


def _subclasses(kind: type) -> set[type]:
    children: list[type] = kind.__subclasses__()
    return {each for child in children for each in (child, *_subclasses(child))}


def _copy(path: str, bases: tuple[type, ...], **attributes: object) -> type:
    module, name = path.split(":", 1)
    return type(
        name.rpartition(".")[2], bases, {"__module__": module, "__qualname__": name, "_rota_copy": True, **attributes}
    )


def _is_copy(kind: type) -> bool:
    return "_rota_copy" in vars(kind)
