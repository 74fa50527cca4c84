"""Keeps the order of the keys in users' dicts, which jsonb loses.

A text column beside the jsonb stores lists of keys (`order_of`). It has only the sets of keys that jsonb would reorder,
and is null for most values. Dicts with the same keys take their lists one after the other, and the last list serves the
rest. So a thousand rows of a table need one list. Restoring the order never adds, drops or changes an entry, so a stale
column does no harm.
"""

import json
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from typing import Any

from rota.sched.base.storable import jsonb_place

_dumps = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode
_decode = json.JSONDecoder().raw_decode
_as_postgres = json.JSONEncoder(ensure_ascii=False).encode


def order_of(text: str | None) -> str | None:
    """The order of a value, from its JSON text."""
    return _dumps(lists) if (value := _parsed(text)) and (lists := _lists(value)) else None


def job_order(args: str, meta: object) -> str | None:
    """The column `json_order` of a job or run, which has the orders of its arguments and of its `meta`."""
    parsed = _parsed(args)
    if not meta and (not parsed or (args.rfind("{") == 0 and _is_sorted(tuple(parsed)))):  # nearly all jobs
        return None
    parts = {name: lists for name, value in (("args", parsed), ("meta", meta)) if (lists := _lists(value))}
    return _dumps(parts) if parts else None


def in_order(value: Any, order: str | None) -> Any:
    """Gives the dicts of a value from jsonb their order back, in place. Returns the value."""
    if order:
        _restore(value, json.loads(order))
    return value


def job_in_order(args: Any, policy: Any, order: str | None) -> None:
    """Like `in_order`, for the column `json_order` of a job or run."""
    parts = json.loads(order) if order else {}
    _restore(args, parts.get("args"))
    _restore(policy.get("meta") if isinstance(policy, dict) else None, parts.get("meta"))


def text_in_order(text: str | None, order: str | None) -> str | None:
    """Like `in_order`, for JSON text."""
    return _as_postgres(in_order(value, order)) if order and (value := _parsed(text)) else text


def job_texts_in_order(args: str, policy: str | None, order: str | None) -> tuple[str, str | None]:
    """Like `job_in_order`, for JSON text."""
    values = _parsed(args), _parsed(policy)
    job_in_order(*values, order)
    return _as_postgres(values[0]) if values[0] else args, _as_postgres(values[1]) if values[1] else policy


def row_in_order(row: dict[str, Any]) -> None:
    """Applies and removes the orders in the row of a list. Django's connections return its values as text."""
    order, as_text = row.pop("json_order"), isinstance(row["args"], str)
    if as_text and order:
        row["args"], _ = job_texts_in_order(row["args"], None, order)
    job_in_order(row["args"], row.get("policy"), order)
    for name in ("result", "checkpoint"):
        if own := row.pop(f"{name}_order", None):
            row[name] = (text_in_order if as_text and isinstance(row[name], str) else in_order)(row[name], own)


def _parsed(text: str | None) -> Any:
    """None if the text has fewer than two keys, or if Python cannot read it. Its reader reports that."""
    if text and text.count('":') > 1:
        with suppress(ValueError, RecursionError):
            return _decode(text)[0]
    return None


@lru_cache(maxsize=256)
def _is_sorted(keys: tuple[str, ...]) -> bool:
    return [*keys] == sorted(keys, key=jsonb_place)


def _lists(value: object) -> list[list[str]]:
    by_keys, found = defaultdict[frozenset[str], list[list[str]]](list), []
    for each in _dicts(value) if value else ():
        by_keys[frozenset(each)].append([*each])
    for lists in by_keys.values():
        while len(lists) > 1 and lists[-1] == lists[-2]:
            lists.pop()
        if len(lists) > 1 or lists[0] != sorted(lists[0], key=jsonb_place):
            found += lists
    return found


def _restore(value: object, lists: list[list[str]] | None) -> None:
    by_keys = defaultdict[frozenset[str], list[list[str]]](list)
    for keys in reversed(lists or ()):
        by_keys[frozenset(keys)].append(keys)
    for each in _dicts(value) if lists else ():
        if left := by_keys.get(frozenset(each)):
            each.update([(key, each.pop(key)) for key in (left.pop() if len(left) > 1 else left[0])])


def _dicts(value: object) -> Iterator[dict[str, Any]]:
    """The dicts with several keys. It enters a dict only after the caller has reordered it, so writer and reader take one path."""
    todo = [value]
    while todo:
        if isinstance(each := todo.pop(), dict):
            if len(each) > 1:
                yield each
            todo += each.values()
        elif isinstance(each, list):
            todo += each
