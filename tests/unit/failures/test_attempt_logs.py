"""The contents and the size limit of a failed attempt's log. Real processes are in tests/integration/workers/test_failure_logs.py."""

import json
import logging
import tracemalloc

import pytest
import structlog
from hypothesis import given
from hypothesis import strategies as st
from rota import App, Retry
from rota.cli.render.rows import log_line
from rota.testing import Sandbox
from rota.workers.attempts.log_buffer import END, ROOM, LogBuffer, ReadLog, parse, with_log

log = logging.getLogger("attempt_logs")


@pytest.fixture(autouse=True)
def own_logger(monkeypatch):
    monkeypatch.setattr(log, "propagate", False)
    monkeypatch.setattr(log, "handlers", [logging.NullHandler()])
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


def test_a_record_that_cannot_be_formatted_fails_no_run():
    class Broken:
        def __str__(self):
            raise ValueError

    def work():
        log.handlers = [logging.NullHandler()]  # those of pytest would raise
        log.info("%d orders", "many")
        log.info(Broken())
        log.handle(logging.makeLogRecord({"msg": "no level", "levelno": 20, "levelname": None, "name": None}))
        log.info("NUL \0 and \ud800")

    assert messages(work) == [
        "%d orders (cannot be formatted with ('many',): TypeError)",
        "the message (cannot be formatted: ValueError)",
        "1 line is left out",
        "NUL \ufffd and ?",
    ]


def test_secrets_are_hidden_also_in_colours_in_long_lines_and_by_the_filters_of_handlers():
    def redact(record):
        record.msg = record.msg.replace("4242", "CARD")
        return True

    def work():
        log.handlers[0] = logging.Handler()
        log.handlers[0].emit = lambda _: None
        log.handlers[0].addFilter(redact)
        log.info("card 4242 at postgresql://app:HUNTER2@db")
        log.info("\x1b[36mtoken\x1b[0m=\x1b[35mHUNTER2\x1b[0m")
        for length in range(640, 680):
            log.info("%s amqp://app:HUNTER2@mq %s", "x " * (length // 2), "y" * 5000)

    found = messages(work)
    assert found[:2] == ["card CARD at postgresql://app:***@db", "token=***"]
    assert "HUNT" not in "".join(found)


@pytest.mark.parametrize(
    "line",
    [
        "-----BEGIN RSA PRIVATE KEY-----\nHUNTER2\nHUNTER2==\n-----END RSA PRIVATE KEY-----",
        "Cookie: sessionid=HUNTER2",
        "mysql --password HUNTER2 shop",
        "https://files/a?sv=1&sig=HUNTER2&X-Amz-Signature=HUNTER2",
    ],
)
def test_other_usual_secrets_are_hidden(line):
    (found,) = messages(lambda: log.info(line))
    assert ("***" in found, "HUNTER2" in found) == (True, False)


def test_a_line_is_not_kept_if_the_filters_of_all_handlers_drop_it():
    def work():
        log.handlers = [logging.Handler(), logging.Handler()]
        for handler, word in zip(log.handlers, ("one", "two"), strict=True):
            handler.emit = lambda _: None
            handler.addFilter(lambda record, word=word: word not in record.msg)
        for line in ("one", "two", "one and two"):
            log.info(line)

    assert messages(work) == ["one", "two"]


def test_the_setting_holds_in_a_sandbox(monkeypatch):
    monkeypatch.setenv("ROTA_ATTEMPT_LOG", "off")
    assert messages(lambda: log.info("hello")) == []


def test_a_line_has_its_exception_and_its_extra_values():
    def work():
        try:
            int("x")
        except ValueError:
            log.exception("no number", extra={"order": 7, "request": object()})

    (message,) = messages(work)
    assert message.startswith("no number order=7\nTraceback")
    assert message.endswith("ValueError: invalid literal for int() with base 10: 'x'")


@pytest.mark.parametrize(
    "last", [structlog.stdlib.ProcessorFormatter.wrap_for_formatter, structlog.stdlib.render_to_log_kwargs]
)
def test_a_line_of_structlog_has_its_fields(last):
    logger = structlog.wrap_logger(log, [structlog.stdlib.add_log_level, last], structlog.stdlib.BoundLogger)
    assert messages(lambda: logger.bind(order=7).info("charged", token="HUNTER2")) == ["charged order=7 token=***"]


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


@pytest.mark.tier("rest")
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
