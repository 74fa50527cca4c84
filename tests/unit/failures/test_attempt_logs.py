"""The contents and the size limit of a failed attempt's log. Real processes are in tests/integration/workers/test_failure_logs.py."""

import asyncio
import io
import json
import logging
import re
import sys
import threading
import tracemalloc
from concurrent.futures import ThreadPoolExecutor
from logging.handlers import MemoryHandler, QueueHandler
from queue import SimpleQueue

import loguru
import pytest
import structlog
from hypothesis import given
from hypothesis import strategies as st
from rota import App, LogHandler, Retry, UsageError
from rota.cli.logs import LineFormatter, _Stderr
from rota.cli.render.rows import log_line
from rota.sched.base import masks
from rota.testing import Sandbox
from rota.workers.attempts.log_buffer import END, ROOM, LogBuffer, ReadLog, parse, with_log

pytestmark = pytest.mark.tier("rest")

log = logging.getLogger("attempt_logs")


@pytest.fixture(autouse=True)
def own_logger(monkeypatch):
    monkeypatch.setattr(masks, "OWN_MASKS", [])  # an example of the guide adds one to this process
    monkeypatch.setattr(log, "propagate", False)
    monkeypatch.setattr(log, "handlers", [LogHandler()])
    log.setLevel(logging.INFO)


def error_after(work):
    app = App("logs")

    @app.handler(retry=Retry(attempts=1))
    def fails():
        work()
        raise KeyError(7)

    with Sandbox(app) as sandbox:
        job = sandbox.client.submit(fails.call())
        sandbox.run_due()
        (error,) = sandbox.client.get(job).dead[0]["errors"]
    assert error["type"] == "KeyError"
    return error


def messages(work):
    return [line["message"] for line in error_after(work).get("log", ())]


def stored(buffer):
    return json.loads(with_log("{}", buffer))["log"]


def test_a_line_shows_its_arguments_as_they_were_and_only_at_the_level_of_its_logger():
    def work():
        log.debug("hidden")
        log.info("cart %s", cart := ["tea"])
        cart.append("milk")

    assert messages(work) == ["cart ['tea']"]
    assert "log" not in error_after(lambda: None)


def test_a_record_that_cannot_be_formatted_fails_no_run(monkeypatch):
    monkeypatch.setattr(logging, "raiseExceptions", False)

    class Broken:
        def __str__(self):
            raise ValueError

    def work():
        log.handlers = [LogHandler()]  # without those of pytest
        log.info("%d orders", "many")
        log.info(Broken())
        log.handle(logging.makeLogRecord({"msg": "no level", "levelno": 20, "levelname": None, "name": None}))
        log.info("NUL \0 and \ud800")

    assert messages(work) == [
        "1 line is left out",
        "NUL \ufffd and ?",
    ]


def test_secrets_are_hidden_also_in_colours_in_long_lines_and_by_the_filters_of_handlers():
    def redact(record):
        record.msg = record.msg.replace("4242", "CARD")
        return True

    def work():
        log.handlers[0].addFilter(redact)
        log.info("card 4242 at postgresql://app:HUNTER2@db")
        log.info("\x1b[36mtoken\x1b[0m=\x1b[35mHUNTER2\x1b[0m")
        for length in range(640, 680):
            log.info("%s amqp://app:HUNTER2@mq %s", "x " * (length // 2), "y" * 5000)

    found = messages(work)
    assert found[:2] == ["card CARD at postgresql://app:***@db", "token=***"]
    assert "HUNT" not in "".join(found)


def hide_cards(text):
    return re.sub(r"\d{16}", "[card]", text)


CARD = "4" + "1" * 15


class HidingFormatter(logging.Formatter):
    def format(self, record):
        return hide_cards(super().format(record))


def hiding_filter(record):
    record.msg, record.args = hide_cards(record.getMessage()), None
    return "private" not in record.msg


def rotas_own():
    (handler := _Stderr(sys.stderr)).setFormatter(LineFormatter())
    return handler


@pytest.fixture
def stderr(monkeypatch):
    """A function that gives this test a stream like the real one. pytest restores its own between a fixture and the test."""
    return lambda: monkeypatch.setattr(sys, "stderr", io.TextIOWrapper(io.BytesIO()))


@pytest.mark.parametrize("hides", ["filter", "formatter"])
@pytest.mark.parametrize("make", [LogHandler, logging.StreamHandler, rotas_own])
def test_a_line_is_stored_as_the_filters_and_the_formatter_of_its_handler_leave_it(make, hides, stderr):
    def work():
        log.handlers = [handler := make()]
        handler.setLevel(logging.WARNING)
        handler.addFilter(hiding_filter) if hides == "filter" else handler.setFormatter(HidingFormatter())
        log.info("below the level %s", CARD)
        log.warning("charging %s", CARD, extra={"card": CARD})
        log.warning("private")

    stderr()
    assert messages(work) == ["charging [card]", "private"][: 1 if hides == "filter" else 2]


@pytest.mark.parametrize("make", [LogHandler, rotas_own])
def test_a_line_of_rotas_log_handlers_has_its_level_its_logger_and_its_exception(make, stderr):
    def work():
        log.handlers = [make(), logging.NullHandler()]
        try:
            int("x")
        except ValueError:
            log.exception("no number")

    stderr()
    (line,) = error_after(work)["log"]
    assert (line["level"], line["logger"]) == ("ERROR", "attempt_logs")
    assert line["message"].startswith("no number\nTraceback")
    assert line["message"].endswith("ValueError: invalid literal for int() with base 10: 'x'")


@pytest.mark.parametrize("first", [False, True])
@pytest.mark.parametrize(
    ("make", "kept"),
    [
        (lambda: logging.StreamHandler(io.StringIO()), []),
        (lambda: QueueHandler(SimpleQueue()), []),
        (logging.StreamHandler, ["charging [card]"]),
        (LogHandler, ["charging [card]"]),
    ],
)
def test_the_workers_log_handler_stores_nothing_beside_one_of_the_app(make, kept, first, stderr):
    def work():
        log.handlers = [make()]
        log.handlers[0].setFormatter(HidingFormatter())
        log.handlers.insert(0 if first else 1, rotas_own())
        log.getChild("below").info("charging %s", CARD)

    stderr()
    assert messages(work) == kept
    sys.stderr.seek(0)
    assert f'message="charging {CARD}"' in sys.stderr.read()


@pytest.mark.parametrize("make", [LogHandler, logging.StreamHandler, rotas_own])
def test_a_run_gets_no_lines_that_a_log_handler_has_buffered_for_another(make, stderr):
    def work():
        log.error("of the second run")
        print("printed")

    stderr()
    log.handlers = [MemoryHandler(100, target=make())]
    assert messages(lambda: log.info("of the first run")) == []
    assert messages(work) == ["printed"]
    assert log.handlers[0].buffer == []


class HidingStream:
    def __init__(self, stream):
        self.stream, self.flush = stream, stream.flush

    def write(self, text):
        return self.stream.write(hide_cards(text))


def test_a_wrapper_of_stdout_hides_logged_and_printed_words(monkeypatch):
    monkeypatch.setattr(sys, "__stdout__", io.TextIOWrapper(io.BytesIO()))
    monkeypatch.setattr(sys, "stdout", HidingStream(sys.__stdout__))

    def work():
        log.handlers = [logging.StreamHandler(sys.stdout)]
        log.info("logged %s", CARD)
        print("printed", CARD)
        log.handlers = [rotas_own()]
        log.handlers[0].setStream(sys.stdout)
        log.info("own %s", CARD)

    logged, printed, own = messages(work)
    assert (logged, printed) == ("logged [card]", "printed [card]")
    assert 'message="own [card]"' in own


def test_a_subclass_of_stdout_hides_printed_words(monkeypatch):
    class Hiding(io.TextIOWrapper):
        def write(self, text):
            return super().write(hide_cards(text))

    monkeypatch.setattr(sys, "stdout", Hiding(io.BytesIO()))
    assert CARD not in str(messages(lambda: print(CARD)))


def test_a_mask_of_the_app_hides_secrets_in_lines_errors_and_tracebacks(monkeypatch):
    monkeypatch.setattr(masks, "OWN_MASKS", own := [])
    monkeypatch.setattr("rota.sched.apps.app.OWN_MASKS", own)
    App("cards").mask(hide_cards)

    def work():
        log.info("charging %s", CARD)
        print(CARD)
        try:
            int(f"card {CARD}")
        except ValueError as error:
            raise KeyError(CARD) from error

    error = error_after(work)
    assert [line["message"] for line in error["log"]] == ["charging [card]", "[card]"]
    assert (error["message"], CARD in json.dumps(error)) == ("'[card]'", False)
    App("cards").mask(lambda text: text if text == "text" else int(text))
    assert masks.mask_text("a secret") == "(hidden, because the mask <lambda> has failed with ValueError)"
    with pytest.raises(UsageError, match="returns a string"):
        App("cards").mask(lambda text: None)


def test_printed_lines_are_kept_once_and_still_reach_their_streams(capsys):
    def work():
        log.handlers = [logging.StreamHandler(sys.stderr)]
        print("password:", "HUNTER2")
        log.info("logged")
        print("-----BEGIN PRIVATE KEY-----\nHUNTER2\n-----END PRIVATE KEY-----")
        print("10%\r20%", end="", file=sys.stderr)

    assert [(line["level"], line["message"]) for line in error_after(work)["log"]] == [
        ("stdout", "password: ***"),
        ("stderr", "logged"),
        ("stdout", "-----BEGIN PRIVATE KEY-----***-----END PRIVATE KEY-----"),
        ("stderr", "20%"),
    ]
    out, err = capsys.readouterr()
    assert out.startswith("password: HUNTER2\n")
    assert err == "logged\n10%\r20%"


def test_a_task_and_its_threads_keep_what_they_print_but_a_thread_without_the_context_does_not():
    async def prints():
        print("in a task")
        await asyncio.to_thread(print, "in its thread")
        with ThreadPoolExecutor() as pool:
            pool.submit(print, "in a pool")

    def work():
        asyncio.run(prints())
        (thread := threading.Thread(target=print, args=["perhaps for another run"])).start()
        thread.join()

    assert messages(work) == ["in a task", "in its thread", "in a pool"]


def test_loguru_and_structlog_need_no_setup(capsys):
    loguru.logger.remove()
    sink = loguru.logger.add(sys.stderr)  # as at its import, which comes before a worker's start

    def work():
        loguru.logger.info("from loguru, token=HUNTER2")
        structlog.get_logger().info("from structlog", token="HUNTER2")

    try:
        found = messages(work)
    finally:
        loguru.logger.remove(sink)
    assert [re.search(r"from (\w+).*token=(.*)", line).groups() for line in found] == [
        ("loguru", "***"),
        ("structlog", "***"),
    ]


def test_the_setting_holds_in_a_sandbox(monkeypatch):
    monkeypatch.setenv("ROTA_ATTEMPT_LOG", "off")
    assert messages(lambda: log.info("hello")) == []


def test_many_lines_take_no_more_memory_than_few():
    def peak(lines):
        tracemalloc.start()
        buffer = LogBuffer(16_000)
        for n in range(lines):
            buffer.add(0.0, "INFO", "shop", f"line {n}".ljust(500))
        try:
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    assert peak(10_000) < peak(100) + 1000


@given(st.lists(st.tuples(st.text(max_size=8), st.integers(1, 400)), min_size=1, max_size=60), st.booleans())
def test_a_log_has_the_first_and_the_last_lines_and_counts_the_others(texts, shared):
    size = 4000
    buffer = LogBuffer(size, memoryview(bytearray(END * ROOM * size)) if shared else None)
    for n, (text, times) in enumerate(texts * 3):
        buffer.add(n, "INFO", "shop", f"{n} {text * times}")
    found, n = stored(ReadLog(size, parse(bytes(buffer.data))) if shared else buffer), 0
    for line in found:
        assert "left_out" in line or line["message"].startswith(f"{n} ")
        n += line.get("left_out", 1)
    assert n == 3 * len(texts)
    assert not {"left_out"} & {*found[0], *found[-1]}
    assert sum("left_out" in line for line in found) <= 1
    assert len(json.dumps(found[1:-1], ensure_ascii=False).encode()) < size + 150


def test_a_screen_says_how_many_lines_are_left_out_and_no_message_poses_as_a_line():
    buffer = LogBuffer(16_000)
    for n in range(10_000):
        buffer.add(0.0, "INFO", "root", f"{n}\n00:00:00.000 ERROR")
    shown = [log_line(line) for line in stored(buffer)]
    assert shown[0] == "00:00:00.000 INFO    0\n                     00:00:00.000 ERROR"
    assert f"... {10_001 - len(shown):,} lines are left out ..." in shown
    assert 15_500 < len(with_log("{}", buffer)) < 16_200


def test_a_long_traceback_begins_at_the_handler_and_ends_with_the_error():
    def ping(n):
        return pong(n - 1) if n else {}[7]

    def pong(n):
        return ping(n)

    text = error_after(lambda: ping(200))["traceback"]
    assert text.splitlines()[1].endswith("in fails")
    assert (text.endswith("KeyError: 7\n"), len(text)) == (True, 4000)
