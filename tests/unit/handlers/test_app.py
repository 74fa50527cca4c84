"""Apps, handlers, calls, and the exceptions that handlers raise on purpose."""

import asyncio
import sys
import uuid
from datetime import timedelta

import pytest
from rota.sched.apps.app import App, Retry
from rota.sched.apps.load_app import load_app
from rota.sched.base.errors import RotaError, UsageError
from rota.sched.handlers.context import Context
from rota.sched.handlers.exceptions import Cancel, NoRetry, RetryAfter, Snooze
from rota.sched.handlers.handler import Handler
from rota.sched.model.job import Call
from rota.sched.timing.schedule import after, cron


@pytest.fixture
def app():
    return App("billing")


def test_a_handler_defaults_to_the_apps_queue_and_the_functions_name(app):
    @app.handler
    def send(to: str) -> str:
        """Sends."""
        return to

    assert isinstance(send, Handler)
    assert (send.name, send.queue, send.retry, send.timeout, send.is_async) == ("send", "billing", Retry(), None, False)
    assert send.__doc__ == "Sends."
    assert app.handlers == {"send": send}


def test_a_handler_keeps_its_options(app):
    @app.handler(name="other", queue="mail", retry=Retry(attempts=2), timeout="1m")
    async def send(): ...

    assert (send.name, send.queue, send.retry, send.timeout, send.is_async) == ("other", "mail", Retry(2), 60.0, True)


def test_a_handler_can_only_be_isolated_in_a_process(app):
    @app.handler(isolate="process", timeout=3)
    def parse(): ...

    @app.handler(isolate="process")
    async def fetch(): ...

    @app.handler
    def send(): ...

    assert (parse.isolate, fetch.isolate, send.isolate) == ("process", "process", None)
    with pytest.raises(UsageError, match="handler other: isolate is 'thread': give \"process\", or leave it out"):
        app.handler(name="other", isolate="thread")(lambda: None)


def test_attributes_of_the_function_do_not_override_the_handlers(app):
    def send(): ...

    send.name = send.queue = "wrong"
    assert (app.handler(send).name, app.handlers["send"].queue) == ("send", "billing")


def test_calling_a_handler_calls_its_function(app):
    @app.handler
    def double(ctx: Context, n: int) -> tuple:
        return ctx, n * 2

    @app.handler
    async def later(n: int) -> int:
        return n

    assert double("a context", 2) == ("a context", 4)
    assert asyncio.run(later(3)) == 3


def test_invoke_passes_the_context_only_to_handlers_with_a_ctx_parameter(app):
    @app.handler
    def with_context(ctx, n):
        return ctx, n

    @app.handler
    def without_context(n):
        return n

    assert with_context.invoke("ctx", {"n": 1}) == ("ctx", 1)
    assert without_context.invoke("ctx", {"n": 1}) == 1


def test_a_call_names_its_arguments_and_takes_the_handlers_queue(app):
    @app.handler(queue="mail")
    def send(ctx: Context, to: str, n: int = 0) -> None: ...

    assert send.call("a@b") == Call("send", {"to": "a@b"}, "mail")
    assert send.call("a@b", n=2) == Call("send", {"to": "a@b", "n": 2}, "mail")


@pytest.mark.parametrize("name", ["", "a b", "a.b", "x" * 101, "send\n"])
def test_names_that_do_not_fit_a_routing_key_are_rejected(app, name):
    with pytest.raises(UsageError, match="is not a name"):
        App(name)
    with pytest.raises(UsageError, match="handler name"):
        app.handler(name=name)(lambda: None)
    with pytest.raises(UsageError, match="queue"):
        app.handler(name="fine", queue=name)(lambda: None)
    assert not app.handlers


def test_a_duplicate_handler_name_is_rejected_and_the_first_handler_stays(app):
    first = app.handler(name="send")(lambda: 1)
    with pytest.raises(UsageError, match="already has a handler 'send'"):
        app.handler(name="send")(lambda: 2)
    assert app.handlers["send"] is first


def _generator():
    yield


async def _async_generator():
    yield


@pytest.mark.parametrize("candidate", ["mail", 5, _generator, _async_generator, int])
def test_only_a_plain_function_can_be_a_handler(app, candidate):
    with pytest.raises(UsageError, match=r"cannot be a handler|is a generator"):
        app.handler(candidate)


def test_a_handler_cannot_be_decorated_twice(app):
    with pytest.raises(UsageError, match="cannot be a handler"):
        App("other").handler(app.handler(name="x")(lambda: None))


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"retry": 3}, r"give Retry\(attempts="),
        ({"timeout": 0}, "more than 0"),
        ({"timeout": "soon"}, "timeout is 'soon'"),
    ],
)
def test_invalid_handler_options_are_rejected(app, options, message):
    with pytest.raises(UsageError, match=message):
        app.handler(name="x", **options)(lambda: None)


def test_signals_carry_their_data_and_are_not_rota_errors():
    for kind in (NoRetry, Cancel, Snooze, RetryAfter):
        assert not issubclass(kind, RotaError)
    assert (NoRetry("gone").reason, str(Cancel("no need"))) == ("gone", "no need")
    assert (Snooze("5m").seconds, Snooze(seconds=2).seconds, RetryAfter(timedelta(hours=1)).seconds) == (300, 2, 3600)


@pytest.mark.parametrize("delay", [-1, float("nan"), "soon", None])
def test_signals_with_an_invalid_delay_are_rejected(delay):
    for kind in (Snooze, RetryAfter):
        with pytest.raises(UsageError, match=kind.__name__):
            kind(delay)


# Loading


@pytest.fixture
def module(tmp_path, monkeypatch):
    """Writes an importable module and returns its unique name."""
    monkeypatch.syspath_prepend(str(tmp_path))
    before = set(sys.modules)

    def write(text):
        name = f"app_{uuid.uuid4().hex}"
        (tmp_path / f"{name}.py").write_text(text)
        return name

    yield write
    for name in set(sys.modules) - before:
        if name.startswith("app_"):
            del sys.modules[name]


def test_an_app_is_loaded_by_module_and_attribute(module):
    name = module("from rota import App\nmine = App('billing')\n")
    assert load_app(f"{name}:mine").name == "billing"


@pytest.mark.parametrize("reference", ["", "billing", ":app", "billing:", ".billing:app"])
def test_a_malformed_reference_is_rejected(reference):
    with pytest.raises(UsageError, match="write MODULE:ATTRIBUTE"):
        load_app(reference)


@pytest.mark.parametrize("name", ["nowhere_at_all", "nowhere_at_all.deep", "json.nowhere"])
def test_a_missing_module_is_reported(name):
    with pytest.raises(UsageError, match="there is no module"):
        load_app(f"{name}:app")


def test_a_wrong_attribute_is_rejected_with_the_apps_name(module):
    name = module("from rota import App\nmine = App('billing')\nother = 5\n")
    with pytest.raises(UsageError, match=f"has no such attribute.*did you mean {name}:mine"):
        load_app(f"{name}:app")
    with pytest.raises(UsageError, match="has a int there"):
        load_app(f"{name}:other")


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("import nowhere_at_all\n", ModuleNotFoundError),
        ("from json import nothing\n", ImportError),
        ("def (\n", SyntaxError),
        ("\n1 / 0\n", ZeroDivisionError),
    ],
)
def test_an_error_inside_the_module_is_reported_with_its_cause(module, text, cause):
    name = module(text)
    with pytest.raises(UsageError, match=f"importing module {name} failed with {cause.__name__}") as caught:
        load_app(f"{name}:app")
    assert isinstance(caught.value.__cause__, cause)
    assert "no module 'app" not in str(caught.value)


def test_an_error_inside_the_module_is_reported_with_its_line(module):
    name = module("\n\n1 / 0\n")
    with pytest.raises(UsageError, match=rf"{name}\.py, line 3"):
        load_app(f"{name}:app")


def test_a_declared_schedule_is_checked_at_once(app):
    call = app.handler(name="send")(lambda: None).call()
    app.schedule("nightly", call, cron("0 2 * * *"), queue="mail")
    assert list(app.schedules) == ["nightly"]
    for name, when, options, why in (
        ("nightly", cron("0 3 * * *"), {}, "already has a schedule 'nightly'"),
        ("other", after(5), {}, r"give cron\(...\) or every\(...\)"),
        ("no name", cron("0 3 * * *"), {}, "is not a name"),
        ("other", cron("0 3 * * *"), {"key": "k"}, "leave out name and key"),
        ("other", cron("0 3 * * *"), {"expects": "26h"}, "unknown option 'expects'"),
        ("other", cron("0 3 * * *"), {"expect": 0}, "expect is 0: give more than 0 seconds"),
    ):
        with pytest.raises(UsageError, match=why):
            app.schedule(name, call, when, **options)
