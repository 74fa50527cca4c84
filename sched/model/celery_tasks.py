"""Extracts the name, id and arguments of a Celery task from the job that stores it, for display. Pure.

Such a job has an extra argument, the *envelope*, with the rest of Celery's message. Screens never show the envelope,
because it contains the serialized body and the arguments of the next steps.

A Celery message describes its arguments in two texts, `argsrepr` and `kwargsrepr`. A sender hides secret arguments by
overriding these texts, and nothing in the message marks that. So a screen shows the stored arguments only if the texts
spell them out completely. Otherwise it shows the texts, as Flower does.

An update or a redrive changes the arguments, but not the texts. If a row has a record of that change, the texts are
compared with the arguments from before the change. A run has no record of its job's updates, so its texts may be
outdated. That is why screens always label the texts "sent as".

Anyone can submit an argument with the envelope's name, so nothing here relies on the envelope's form.
"""

from __future__ import annotations

import hashlib
import json
import re
from contextlib import suppress
from functools import lru_cache
from typing import TYPE_CHECKING, Any, NamedTuple

from rota.sched.base.masks import has_secret, mask_text
from rota.sched.base.storable import same
from rota.sched.model.inheritance import ENVELOPE

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

REPORTS = FAILED, REVOKED, SUCCEEDED, FIND_CANCELS = tuple(
    f"celery-{name}" for name in ("failed", "revoked", "succeeded", "find-cancels")
)
"""The handlers that tell Celery of the outcomes that only Rota knows. They are not tasks, but they use the tasks' default queue."""
MOST_TWINS = 20
"""The most live jobs with one task id that a revoke can cancel.

Further ones are discarded only by the workers that have received the revoke.
"""
_DEPTH = 2
"""The depth to which arguments are searched for a task. An `on_dead` job has the dead task in `dead.args`."""
_PLAIN_NAME = re.compile(r"[A-Za-z0-9_.-]{1,100}")


class Task(NamedTuple):
    """Celery's name and id of a task. Either is empty if the job lacks it: a schedule, for example, has no id."""

    name: str = ""
    id: str = ""


@lru_cache(maxsize=4096)
def name_of(text: str) -> str:
    """Rota's name for a task, a queue or a schedule: `shop-tasks-send` for `shop.tasks.send`."""
    if _PLAIN_NAME.fullmatch(text):
        return text.replace(".", "-")
    # A command would take a leading dash for an option.
    readable = re.sub(r"[^A-Za-z0-9_]+", "-", text)[-91:].strip("-") or "x"
    return f"{readable}-{hashlib.sha256(text.encode(errors='replace')).hexdigest()[:8]}"


def task_of(row: Mapping[str, Any]) -> Task:
    """Returns the task that a job or run stores, or whose death an `on_dead` job reports. Empty for other rows."""
    headers = _headers(next(_tasks(row.get("args")), {}))
    return Task(str(headers.get("task") or ""), str(headers.get("id") or ""))


def is_in_group(row: Mapping[str, Any]) -> bool:
    return bool(_headers(_object(row.get("args"))).get("group"))


def handler_text(row: Mapping[str, Any]) -> str:
    """Returns the handler's name for display, or Celery's name for a task. An `on_dead` job for a task shows both."""
    handler, name = str(row["handler"]), task_of(row).name
    if not name:
        return handler
    return name if name_of(name) == handler else f"{handler} ({name})"


def shown_args(row: Mapping[str, Any]) -> Any:
    """Returns the arguments of a job or run for display: a JSON value, or a text in place of hidden arguments."""
    return _shown(row["args"], list(_earlier(row)))


def call_text(row: Mapping[str, Any]) -> str:
    """Returns `shown_args` on one line, shortened: `customer=7, note='late'`, or `sent as (<secret>,) {}`."""
    shown = shown_args(row)
    if not isinstance(shown, dict):
        return " ".join(mask_text(str(shown)).split())[:200]
    return ", ".join(
        f"{name}=***" if has_secret({name: value}) else f"{name}={value!r:.40}" for name, value in shown.items()
    )


def is_editable(row: Mapping[str, Any]) -> bool:
    """Whether an edit form may show the stored arguments of a job. The form would reveal secrets and the envelope, too."""
    args = row["args"]
    if has_secret(args):
        return False
    if not has_task(args):
        return True
    envelope = args.get(ENVELOPE)
    return isinstance(envelope, dict) and "embed" not in envelope and isinstance(shown_args(row), dict)


def has_task(args: object) -> bool:
    """Whether these arguments belong to a Celery task, or contain the arguments of one."""
    return any(_tasks(args))


def changed_names(before: object, after: object) -> list[str]:
    """The names of the arguments that differ."""
    old, new = _object(before), _object(after)
    return sorted(name for name in {*old, *new} if not same(old.get(name, ...), new.get(name, ...)))


def _tasks(value: object, depth: int = _DEPTH) -> Iterator[dict[str, Any]]:
    """The arguments of each task in a value."""
    if ENVELOPE in (members := _object(value)):
        yield members
    elif depth:
        for each in members.values():
            yield from _tasks(each, depth - 1)


def _earlier(row: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
    """The arguments that a row had before each of its updates and redrives, the oldest first."""
    updates = [_object(change).get("from") for change in _array(row.get("changes"))]
    for record in (*updates, *_array(row.get("lineage"))):
        yield _object(_object(record).get("args"))


def _shown(value: Any, earlier: Sequence[dict[str, Any]] = (), depth: int = _DEPTH) -> Any:
    if not isinstance(value, dict):
        return value
    if ENVELOPE not in value:
        return {name: _shown(each, (), depth - 1) for name, each in value.items()} if depth else value
    if not isinstance(envelope := value[ENVELOPE], dict):
        return "serialized"
    sent = next((each for each in earlier if each.get(ENVELOPE) == envelope), value)
    if "body" not in envelope and (_is_spelled_out(sent) or _is_spelled_out(value)):
        return {name: each for name, each in value.items() if name != ENVELOPE}
    return _texts(value, changed_names(sent, value))


def _texts(args: dict[str, Any], changed: Sequence[str]) -> str:
    """Returns the sender's `argsrepr` and `kwargsrepr` for display.

    Omits a text that describes a `changed` argument.
    """
    headers, positional = _headers(args), _array(args[ENVELOPE].get("positional"))
    stale = {"argsrepr" if name in positional else "kwargsrepr" for name in changed}
    texts = [str(headers[name]) for name in ("argsrepr", "kwargsrepr") if headers.get(name) and name not in stale]
    text = f"sent as {' '.join(texts)}" if texts else "hidden"
    return f"{text}, changed since: {', '.join(changed)}" if changed else text


def _headers(args: Mapping[str, Any]) -> dict[str, Any]:
    envelope = _object(args.get(ENVELOPE))
    if "around" in envelope:
        with suppress(TypeError, ValueError, RecursionError):
            # A lone surrogate could not be printed.
            around = json.dumps(json.loads(envelope["around"]), ensure_ascii=False).encode(errors="replace")
            envelope = _object(json.loads(around))
    return _object(envelope.get("headers"))


def _is_spelled_out(args: Mapping[str, Any]) -> bool:
    """Whether the sender's texts reveal all of these arguments. A message without texts hides nothing."""
    envelope, headers = args[ENVELOPE], _headers(args)
    positional = list(map(str, _array(envelope.get("positional"))))
    parts = {
        "argsrepr": [args.get(name) for name in positional],
        "kwargsrepr": {name: each for name, each in args.items() if name != ENVELOPE and name not in positional},
    }
    with suppress(RecursionError):
        return all(
            headers.get(name) is None or _as_lists(str(headers[name])) == _as_lists(_repr(as_sent(value, envelope)))
            for name, value in parts.items()
        )
    return False


def as_sent(value: Any, envelope: Mapping[str, Any]) -> Any:
    """Gives the dicts of a task that 0.6 has stored their order back. Stores keep the order of later tasks."""
    if not envelope or envelope.get("orders") == []:
        return value
    lists = (list(map(str, _array(each))) for each in _array(envelope.get("orders")))
    orders = {frozenset(keys): keys for keys in lists}

    def ordered(members: dict[str, Any]) -> dict[str, Any]:
        return {key: members[key] for key in orders.get(frozenset(members)) or sorted(members)}

    return json.loads(json.dumps(value), object_hook=ordered)


def _repr(value: object) -> str:
    """A JSON value as Celery's `saferepr` writes it if it leaves nothing out."""
    if isinstance(value, dict):
        return "{" + ", ".join(f"{_repr(key)}: {_repr(each)}" for key, each in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(_repr, value)) + "]"
    return "'" + value.replace("'", "\\'") + "'" if isinstance(value, str) else str(value)


def _as_lists(text: str) -> str:
    """Rewrites the tuples in a repr as lists, because the stored JSON has turned the sender's tuples into lists."""
    return text.replace(",)", ")").replace("(", "[").replace(")", "]")


def _object(value: object) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def _array(value: object) -> list[Any]:
    return value if isinstance(value, list) else []
