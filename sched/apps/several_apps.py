"""Lets one worker, or one sandbox, serve several apps. Each keeps its own name, queues, hooks and schedules."""

from collections.abc import Callable, Iterable, Sequence
from itertools import combinations
from typing import Any

from rota.sched.apps.app import App
from rota.sched.base.errors import UsageError
from rota.sched.model.names import HandlerRow
lazy from rota.sched.handlers.handler import Handler


class _Together(App):
    """The handlers, worker hooks and weights of several apps, under the name of the first."""

    def __init__(self, apps: Sequence[App]) -> None:
        super().__init__(apps[0].name, store=apps[0].store)
        self._apps = apps
        self.worker_hooks = [hook for app in apps for hook in app.worker_hooks]
        for app in reversed(apps):
            self.handlers |= app.handlers
            self.weights |= app.weights
            self.defaults |= app.defaults

    @property
    def apps(self) -> Sequence[App]:
        return self._apps


def together(apps: Iterable[App]) -> App:
    """Combines loaded apps into one app. Raises UsageError if a job could belong to two of them, or their calendars conflict."""
    found = list(dict.fromkeys(each for app in apps for each in app.apps))
    for one, other in combinations(found, 2):
        if why := clash(one, other):
            raise UsageError(f"{why}, or give each app a worker of its own")
        if names := [name for name, each in one.calendars.items() if other.calendars.get(name, each) != each]:
            raise UsageError(
                f"apps {one.name} and {other.name} declare different calendars {names[0]!r}: declare it once, or rename one"
            )
    return found[0] if len(found) == 1 else _Together(found)


def queues_of(app: App) -> set[str]:
    """The queues that an app declares."""
    return {
        name for each in app.apps for name in (each.name, *each.queues, *(one.queue for one in each.handlers.values()))
    }


def rows_of(app: App, *, limits: bool = True) -> list[HandlerRow]:
    """Returns the rows that a worker writes to the store, so that clients and schedulers know an app's handlers.

    limits: False omits the limits of the handlers, as a test's sandbox can request.
    """
    return [
        HandlerRow(h.name, app.name, h.queue, h.schema, {k: v for k, v in h.options.items() if limits or k != "limit"})
        for h in app.handlers.values()
    ]


def clash(one: App, other: App) -> str | None:
    """Returns why one worker cannot serve both apps, with the remedy, or None if it can.

    A job names only its handler and its queue, so two apps must not share both a handler name and a queue.
    """
    if one.name == other.name:
        return f"two apps have the name {one.name}: rename one"
    names, queues = one.handlers.keys() & other.handlers.keys(), queues_of(one) & queues_of(other)
    if names and queues:
        both = f"apps {one.name} and {other.name} both have a handler {min(names)!r} and the queue {min(queues)}"
        return f"{both}: use App(qualified=True)"
    return None


def picker(app: App) -> Callable[[Handler[..., Any], str], Handler[..., Any]]:
    """Returns a function that chooses between handlers of the same name in combined apps.

    The function takes a handler and the queue of a run, and returns the handler with the same name in the app that
    declares the queue.
    """
    twins = {
        (name, queue): handler
        for each in app.apps
        for name, handler in each.handlers.items()
        if handler is not app.handlers[name]
        for queue in queues_of(each)
    }
    return lambda handler, queue: twins.get((handler.name, queue), handler) if twins else handler
