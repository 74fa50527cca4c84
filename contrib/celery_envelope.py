"""Reads the argument `_celery`, in which a job keeps the envelope of Celery's message (`celery/messages.py`). Pure.

This is the adapter's `Reader` (`sched/model/hosted_tasks.py`). It is outside the adapter's package, because that imports
Celery, and `rota show` has to work without Celery.

A Celery message describes its arguments in two texts, `argsrepr` and `kwargsrepr`. A sender hides secret arguments by
overriding these texts, and nothing in the message marks that. So a screen shows the stored arguments only if the texts
spell them out completely. Otherwise it shows the texts, as Flower does.

An update or a redrive changes the arguments, but not the texts. If a row has a record of that change, the texts are
compared with the arguments from before the change. A run has no record of its job's updates, so its texts may be
outdated. That is why screens always label the texts "sent as".

Anyone can submit an argument with the envelope's name, so nothing here relies on the envelope's form.
"""

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from rota.sched.model.hosted_tasks import Task, as_array, as_object, changed_names

ENVELOPE = "_celery"


def task(args: Mapping[str, Any]) -> Task:
    headers = _headers(args)
    return Task(str(headers.get("task") or ""), str(headers.get("id") or ""))


def shown(args: dict[str, Any], earlier: Sequence[dict[str, Any]]) -> dict[str, Any] | str:
    if not isinstance(envelope := args[ENVELOPE], dict):
        return "serialized"
    sent = next((each for each in earlier if each.get(ENVELOPE) == envelope), args)
    if "body" not in envelope and (_is_spelled_out(sent) or _is_spelled_out(args)):
        return {name: each for name, each in args.items() if name != ENVELOPE}
    return _texts(args, changed_names(sent, args))


def has_next_steps(args: Mapping[str, Any]) -> bool:
    return "embed" in as_object(args[ENVELOPE])


def worker_command(queue: str, *, larger: bool) -> str:
    """`rota worker` would add the schedules of a running beat."""
    return f"celery -A PROJECT worker --queues {queue}{' --concurrency N' if larger else ''}"


def about_redrive(args: Mapping[str, Any]) -> str:
    if not _headers(args).get("group"):
        return ""
    return (
        "If this task is in the header of a chord, a redrive does not run the body: send the chord again. "
        "If it is the body, a redrive is enough."
    )


def about_unknown(target: str) -> str:
    if target[14:15] != "4":  # Celery's ids are random UUIDs
        return ""
    return "Celery sends a later task of a chain or chord only once those before it have succeeded: see `rota dead`."


def _texts(args: dict[str, Any], changed: Sequence[str]) -> str:
    """Returns the sender's `argsrepr` and `kwargsrepr` for display.

    Omits a text that describes a `changed` argument.
    """
    headers, positional = _headers(args), as_array(args[ENVELOPE].get("positional"))
    stale = {"argsrepr" if name in positional else "kwargsrepr" for name in changed}
    texts = [str(headers[name]) for name in ("argsrepr", "kwargsrepr") if headers.get(name) and name not in stale]
    text = f"sent as {' '.join(texts)}" if texts else "hidden"
    return f"{text}, changed since: {', '.join(changed)}" if changed else text


def _headers(args: Mapping[str, Any]) -> dict[str, Any]:
    envelope = as_object(args.get(ENVELOPE))
    if "around" in envelope:
        with suppress(TypeError, ValueError, RecursionError):
            # A lone surrogate could not be printed.
            around = json.dumps(json.loads(envelope["around"]), ensure_ascii=False).encode(errors="replace")
            envelope = as_object(json.loads(around))
    return as_object(envelope.get("headers"))


def _is_spelled_out(args: Mapping[str, Any]) -> bool:
    """Whether the sender's texts reveal all of these arguments. A message without texts hides nothing."""
    envelope, headers = args[ENVELOPE], _headers(args)
    positional = list(map(str, as_array(envelope.get("positional"))))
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
    lists = (list(map(str, as_array(each))) for each in as_array(envelope.get("orders")))
    orders = {frozenset(keys): keys for keys in lists}

    def ordered(entries: dict[str, Any]) -> dict[str, Any]:
        return {key: entries[key] for key in orders.get(frozenset(entries)) or sorted(entries)}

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
