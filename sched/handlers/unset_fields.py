"""Carries through JSON which fields of a pydantic model are not set, so that a partial update stays partial. Pure.

The JSON has all fields, and names these under UNSET. A worker that computed their defaults again could get other values.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from rota.sched.base.json_schema import UNSET
from rota.sched.handlers.round_trip import has_fields

if TYPE_CHECKING:
    from collections.abc import Iterator


def mark(value: Any, dumped: Any) -> None:
    """Names the fields that are not set in the JSON of a value."""
    for model, fields in _models(value, dumped):
        if unset := _keys(model, fields).keys() - model.model_fields_set:
            fields[UNSET] = sorted(unset)


def unmarked(dumped: Any) -> Any:
    """The JSON without the marks, which a model may refuse or keep."""
    if isinstance(dumped, dict):
        return {key: unmarked(each) for key, each in dumped.items() if key != UNSET}
    return [*map(unmarked, dumped)] if isinstance(dumped, list) else dumped


def restore(loaded: Any, dumped: Any) -> None:
    """Takes the marked fields out of the set ones of a loaded value."""
    for model, fields in _models(loaded, dumped):
        if isinstance(names := fields.get(UNSET), list):
            model.model_fields_set.difference_update(map(str, names))


def _keys(value: Any, fields: dict[str, Any]) -> dict[str, str]:
    """The key in the JSON for each field of a model or a dataclass."""
    infos = getattr(type(value), "__pydantic_fields__", None) or dict.fromkeys(
        getattr(value, "__dataclass_fields__", ())
    )
    keys = {name: getattr(info, "serialization_alias", None) or name for name, info in infos.items()}
    return {name: key for name, key in keys.items() if key in fields}


def _models(value: Any, dumped: Any) -> Iterator[tuple[Any, dict[str, Any]]]:
    """The models in a value, each with its part of the JSON."""
    parts: Any = ()
    if getattr(type(value), "__pydantic_root_model__", False):
        parts = [(value.root, dumped)]
    elif isinstance(dumped, dict) and has_fields(value):
        if hasattr(value, "model_fields_set"):
            yield value, dumped
        parts = [(getattr(value, name, None), dumped[key]) for name, key in _keys(value, dumped).items()]
    elif isinstance(dumped, dict) and isinstance(value, Mapping):
        by_key = value.keys() <= dumped.keys()  # other keys have become text, and keep their order
        parts = (
            [(each, dumped[key]) for key, each in value.items()]
            if by_key
            else zip(value.values(), dumped.values(), strict=False)
        )
    elif isinstance(dumped, list) and isinstance(value, list | tuple | deque):
        parts = zip(value, dumped, strict=False)
    for part, its_json in parts:
        if isinstance(its_json, dict | list):
            yield from _models(part, its_json)
