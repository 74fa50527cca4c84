"""Sets up logging to stderr: one line per event, as key=value or JSON, with UTC times, the current run, and masked secrets."""

import io
import logging
import re
import sys
import time
from collections.abc import Callable
from functools import cache
from typing import Any

from rota.cli.render.output import json_line, shown
from rota.sched.base.masks import mask_text
from rota.sched.base.replacements import replace
from rota.sched.handlers.context import current_run
from rota.sched.node.lifecycle import enable_own_loggers
from rota.workers.execution import log_capture

_LIMIT = 8000
"""The longest message, and the longest traceback, in characters. A traceback keeps its end."""
_PLAIN = re.compile(r"[^\s\"=]+")


class LineFormatter(logging.Formatter):
    """Formats a record as `at=... level=... logger=... message="..."`. A traceback is another field, with escaped newlines."""

    converter = staticmethod(time.gmtime)

    def fields(self, record: logging.LogRecord) -> dict[str, str]:
        """Returns the fields of a record, in order."""
        record.message = record.getMessage()
        found = {
            "at": f"{self.formatTime(record, '%Y-%m-%dT%H:%M:%S')}.{int(record.msecs):03d}Z",
            "level": record.levelname.lower(),
            "logger": record.name.removeprefix("rota."),
            "message": mask_text(record.message[: 2 * _LIMIT])[:_LIMIT],
        }
        if (ctx := current_run()) is not None:
            found |= {"run": ctx.idempotency_key.partition("/")[0], "handler": ctx.handler}
        if record.exc_info:
            text = record.exc_text or self.formatException(record.exc_info)
            found["traceback"] = mask_text(text[-2 * _LIMIT :])[-_LIMIT:]
        return found

    def format(self, record: logging.LogRecord) -> str:
        return shown(" ".join(f"{name}={_quoted(value)}" for name, value in self.fields(record).items()))


class JsonFormatter(LineFormatter):
    """Formats the same fields as a JSON object."""

    def format(self, record: logging.LogRecord) -> str:
        return json_line(self.fields(record))


def _quoted(value: str) -> str:
    return value if _PLAIN.fullmatch(value) else json_line(value)


class _Stderr(logging.StreamHandler):  # type: ignore[type-arg]
    """Rota's handler of the root logger. In an attempt's log, its lines have their level and logger as separate fields."""

    def emit(self, record: logging.LogRecord) -> None:
        if not log_capture.size:
            super().emit(record)
            return
        _, written = log_capture.diverted(super().emit, record)
        if written and _reaches_only(self, record):
            formatter, text = self.formatter, written.rstrip("\n")
            # The app may have replaced the formatter or the stream by one that hides something.
            if formatter and type(formatter) in _FORMATTERS and type(self.stream) is io.TextIOWrapper:
                text = vars(record).get("message", text)
                if record.exc_info:
                    text += f"\n{record.exc_text or formatter.formatException(record.exc_info)}"
            log_capture.keep_record(record, text)


_FORMATTERS = (LineFormatter, JsonFormatter)


def _reaches_only(handler: logging.Handler, record: logging.LogRecord) -> bool:
    """Whether the app has no log handler for a record. If it has one, only that one knows what the app wants to hide."""
    logger: logging.Logger | None = logging.getLogger(record.name)
    while logger is not None:
        for each in logger.handlers:
            if each is not handler and type(each) is not logging.NullHandler:
                return False
        logger = logger.parent if logger.propagate else None
    return True


def configure(level: str, *, as_json: bool = False) -> None:
    """Sets up the root logger, unless the program has done so, as Django does. The app can replace this setup later.

    Libraries log only warnings and errors. The code that connects to RabbitMQ sets the level of pika itself.
    """
    if _remove_own_handler() or not logging.root.handlers:
        handler = _Stderr(sys.stderr)
        handler.setFormatter(JsonFormatter() if as_json else LineFormatter())
        logging.root.addHandler(handler)
        logging.root.setLevel(level.strip().upper())
        _give_way_to_basic_config()
    for name in ("aio_pika", "aiormq", "alembic", "asyncio", "sqlalchemy"):
        if (library := logging.getLogger(name)).level == logging.NOTSET:
            library.setLevel(logging.WARNING)


def configure_node(level: str, *, as_json: bool = False, of_app: str | None = None) -> None:
    """Sets up logging in a scheduler or worker. A level other than info applies to Rota's loggers even if the app sets another.

    of_app: the level of all other loggers, if it differs.
    """
    configure(of_app or level, as_json=as_json)
    enable_own_loggers()
    if level.lower() != "info":
        logging.getLogger("rota").setLevel(level.strip().upper())


def _remove_own_handler() -> bool:
    """Returns whether the root logger had Rota's handler."""
    own = [each for each in logging.root.handlers if isinstance(each, _Stderr)]
    for handler in own:
        logging.root.removeHandler(handler)
    return bool(own)


@cache
def _give_way_to_basic_config() -> None:
    replace("logging:basicConfig", _basic_config)


def _basic_config(basic_config: Callable[..., None], **options: Any) -> None:
    # Lets the app's call of `logging.basicConfig` take effect. Python's function does nothing if the root logger has a
    # handler, such as Rota's. Rota cannot wait until after the app's import to add its handler: a plain
    # `logging.info()` would install Python's default format, and the app's hooks run later still.
    if all(isinstance(each, _Stderr) for each in logging.root.handlers):
        if options.keys() - {"level"}:
            _remove_own_handler()
        elif options.get("level") is not None:
            logging.root.setLevel(options["level"])
    basic_config(**options)
