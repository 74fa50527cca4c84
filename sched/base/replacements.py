"""The only place at which Rota replaces a function of Python or of another library.

A replacement affects all code in the user's process. So each one needs a reason why no public hook can do its work, and
is installed only when its feature is in use. A test fails if any other function changes.
"""

from collections.abc import Callable
from functools import partial, wraps
from pkgutil import resolve_name
from typing import Any

REASONS = {
    "concurrent.futures.thread:ThreadPoolExecutor.submit": (
        "A pool passes no context variables on. Without its run, a retry would repeat the submits of such a call, and "
        "the attempt would end before the call."
    ),
    "logging:basicConfig": (
        "It does nothing once the root logger has a handler, so Rota's handler would override the app's setup."
    ),
    "sys:stdout.write": (
        "The log of an attempt has what it prints, also to stderr. Libraries such as loguru keep the stream that they "
        "have found at their import, so another stream in its place would miss their lines."
    ),
    "celery.result:AsyncResult.get": (
        "A wait for a task that is stored only with the caller's commit would never end. Celery sends no signal before it."
    ),
    "celery.result:ResultSet.iter_native": "The same, for the tasks of a group.",
    "celery.canvas:group._apply_tasks": (
        "Rota stores the tasks of a group in batches, and a transport cannot see which task is the last."
    ),
    "celery.app.trace:TraceInfo.__init__": (
        "A task's transaction has to end before Celery calls the hooks for its exception, and each signal comes later."
    ),
    "django.db.transaction:Atomic.__exit__": (
        "An eager sandbox runs jobs when a block ends. In a `TestCase` nothing commits, so `on_commit` is never called."
    ),
}


def replace(name: str, outer: Callable[..., Any]) -> Callable[[], None]:
    """Replaces a function of `REASONS` with `outer`, which gets the former one as its first argument.

    Returns a function that restores the former one.
    """
    assert name in REASONS, name
    module, _, path = name.partition(":")
    owner_path, _, attribute = path.rpartition(".")
    inner = getattr(owner := resolve_name(f"{module}:{owner_path}"), attribute)

    @wraps(inner)
    def replaced(*args: Any, **options: Any) -> Any:
        return outer(inner, *args, **options)

    setattr(owner, attribute, replaced)
    return partial(setattr, owner, attribute, inner)


def replace_write(stream: Any, outer: Callable[..., int]) -> None:
    """Like `replace`, for the `write` of an object that serves as stdout or stderr. A second call does nothing."""
    if "write" not in vars(stream):
        vars(stream)["write"] = partial(outer, stream.write)
