"""Turns functions into commands. Commands share settings, a client, and exit codes."""

import getpass
import os
import re
import socket
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from contextvars import copy_context
from dataclasses import replace
from functools import cache, wraps
from inspect import Parameter, Signature, signature
from pathlib import Path
from typing import Any, get_args

import typer
from rota.cli import id_prefixes
from rota.cli.options import JSON, MAY_BE_EMPTY, STORE, TENANT
from rota.cli.render import output
from rota.sched.base import user_warnings
from rota.sched.base.arguments import check_filled, check_storable, quoted
from rota.sched.base.errors import RotaError, UsageError
from rota.sched.client.client import Client
from rota.sched.node.settings import Settings
from typer.core import TyperCommand, TyperGroup

EXIT_CODES = {
    0: "success",
    1: "refused, not found, or failed",
    2: "invalid option, argument or setting",
    3: "store or broker not reachable, or store not migrated",
    130: "interrupted",
    141: "output closed by its reader",
}


_REPEAT = "run the same command again, which is safe"
AFTER_CTRL_C = {
    "cancel": "the same command continues with the rest",
    **dict.fromkeys(("apply", "pause", "resume", "migrate", "import crontab", "import celery-beat"), _REPEAT),
    **dict.fromkeys(("approve", "deny", "erase"), _REPEAT),
    **dict.fromkeys(("limits set", "limits unset", "limits pause", "limits resume"), "`rota limits list` shows it"),
    **dict.fromkeys(("calendars set", "calendars add"), _REPEAT),
    "calendars delete": "`rota calendars list` shows it",
    **dict.fromkeys(("access allow", "access revoke"), "`rota access list` shows it"),
    **dict.fromkeys(("parked replay", "parked drop"), "`rota parked list` shows what is left"),
    **dict.fromkeys(("update", "trigger", "retry", "signal"), "check the job with `rota show` before you try again"),
}
"""The advice to print after Ctrl-C, for each command that changes something. Commands that track progress print their own."""
UNKNOWN = "It is unknown whether the change was stored"
WHOLE_PROCESS = "process"
"""The `obj` of a command after which its process ends."""


@contextmanager
def on_ctrl_c(text: str | None) -> Iterator[None]:
    """Prints a text if the user interrupts the block. The store may have committed a request whose answer is missing."""
    try:
        yield
    except KeyboardInterrupt:
        if text:
            output.complain(f"interrupted. {text}")
        raise


class Commands(TyperGroup):
    """The group of all commands. It turns their exceptions into a message on stderr and an exit code."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parses the arguments.

        Rejects bytes that are not UTF-8, because Python turns them into surrogates, which cannot be stored.
        """
        with exit_codes():
            for word in args:
                check_storable(word, f"the argument {quoted(word)}")
        return super().parse_args(ctx, args)

    def invoke(self, ctx: Any) -> Any:
        with exit_codes():
            answer = super().invoke(ctx)
            sys.stdout.flush()
            return answer


class Command(TyperCommand):
    """A command that refuses a second value for an option that takes one. Typer would keep only the last."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        *_, given = self.make_parser(ctx).parse_args([*args])
        for each, times in Counter(given).items():
            harmless = each.multiple or (getattr(each, "is_flag", False) and not each.secondary_opts)
            if times > 1 and not harmless:
                names = " or ".join([*each.opts, *each.secondary_opts])
                raise UsageError(f"{names} is given {times} times, but it takes one value: give it once")
        return super().parse_args(ctx, args)


@contextmanager
def exit_codes() -> Iterator[None]:
    """Exits with the exit code of an exception. With --debug, lets errors through with their traceback."""
    try:
        yield
    except KeyboardInterrupt:
        sys.exit(130)
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        sys.exit(141)
    except Exception as error:
        if type(error).__module__.startswith(("typer", "click")) or os.environ.get("ROTA_DEBUG"):
            raise
        message, code = f"unexpected {type(error).__name__}: {error}; `rota --debug ...` shows the traceback", 1
        if isinstance(error, RotaError):
            message, code = str(error), error.exit_code
        output.complain(message)
        sys.exit(code)


app = typer.Typer(
    name="rota",
    cls=Commands,
    help="Run jobs now, at a given time, or on a schedule, on top of Postgres and RabbitMQ.",
    epilog="Settings come from ROTA_STORE, ROTA_BROKER, ROTA_APP and other ROTA_* variables: see `rota config`.\n\n"
    "Exit codes: " + "; ".join(f"{code} {meaning}" for code, meaning in EXIT_CODES.items()) + ".",
    no_args_is_help=True,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 120},
)


def add_group(name: str, text: str | None) -> typer.Typer:
    """Adds a group of commands, such as `rota access`. `text` is its help text."""
    group = typer.Typer(name=name, no_args_is_help=True, rich_markup_mode=None, help=text)
    app.add_typer(group, name=name)
    return group


def command(
    *examples: str, options: Mapping[str, Any] | None = None, group: typer.Typer = app, reads: bool = False
) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Turns a function into a command. The function's docstring is the help text.

    examples: the example commands at the end of the help text.
    options: options in addition to the function's own parameters. The function receives them as parameters of the same name, or
        in its `**` parameter.
    group: the group to which the command belongs.
    reads: the command changes no job, so it takes the start of a job's id without a question.

    A function with the parameter `client` gets an open client, and its command has the option --store.

    Every command also has --json, which the functions in `output` follow. It refuses empty options and arguments, unless their
    type has the mark MAY_BE_EMPTY.
    """

    def add(function: Callable[..., None]) -> Callable[..., None]:
        own = signature(function).parameters
        shared = {**(options or {}), **(STORE if "client" in own else {}), **JSON}
        parameters = [
            each.replace(kind=Parameter.KEYWORD_ONLY)
            for each in own.values()
            if each.name not in {*shared, "client"} and each.kind != Parameter.VAR_KEYWORD
        ]
        kinds = {**{each.name: each.annotation for each in parameters}, **shared}
        if chooses := "tenant" not in kinds and any(map(id_prefixes.is_job_argument, kinds.values())):
            shared = {**TENANT, **shared}
        for name, kind in shared.items():
            default = False if get_args(kind)[0] is bool else None
            parameters.append(Parameter(name, Parameter.KEYWORD_ONLY, default=default, annotation=kind))

        free = {each.name for each in parameters if MAY_BE_EMPTY in get_args(each.annotation)}
        parameters.append(Parameter("line", Parameter.KEYWORD_ONLY, annotation=typer.Context))

        def with_client(**values: Any) -> None:
            with client(values.pop("store")) as opened:
                function(client=opened, **values)

        @wraps(function)
        def run(*, line: typer.Context, json: bool, **values: Any) -> None:
            _refuse_empty(line, {name: value for name, value in values.items() if name not in free})
            context = copy_context()  # so that another command in this process does not inherit --json
            context.run(output.scripted.set, json)
            context.run(user_warnings.outlet.set, cache(lambda text: output.complain(_as_typed(text, line))))
            path = f"{group.info.name} {line.info_name}".removeprefix("rota ")
            remedy = None if values.get("dry_run") else AFTER_CTRL_C.get(path)
            try:
                values |= _with_full_ids(line, values, None if reads or values.get("dry_run") else path)
                if chooses:
                    del values["tenant"]
                with (
                    output.only_json(restore=line.obj != WHOLE_PROCESS) if json else nullcontext() as results,
                    on_ctrl_c(remedy and f"{UNKNOWN}: {remedy}"),
                ):
                    context.run(output.results.set, results)
                    context.run(with_client if "client" in own else function, **values)
            except UsageError as error:
                error.args = (_as_typed(str(error), line),)
                raise

        run.__signature__ = Signature(parameters)  # type: ignore[attr-defined]
        run.__annotations__ = {each.name: each.annotation for each in parameters}  # Typer 0.29.5 prefers these
        epilog = "Examples:\n\n\b\n" + "\n".join(f"  {line}" for line in examples)
        group.command(function.__name__.rstrip("_").replace("_", "-"), cls=Command, epilog=epilog)(run)
        return function

    return add


def _as_typed(message: str, line: typer.Context) -> str:
    """Rewrites an error message that begins with an internal name, so that it names the option that the user typed."""
    for each in line.command.params:
        name = each.name or ""
        if each.param_type_name != "option" or not (value := line.params.get(name)):
            continue
        option = each.opts[0]
        found = re.match(rf"(when\.|Retry )?({name}|ROTA_{name.upper()})(?= (is|has) )", message)
        if found and (found[1] or option != f"--{name.replace('_', '-')}"):  # the user has never seen that name
            return option + message[found.end() :]
        words = value if isinstance(value, list | tuple) else [value]
        if found or (name in {"tz", "cron"} and any(repr(word) in message for word in words)):
            return f"{message} (option {option})"
    return message


def _refuse_empty(line: typer.Context, values: Mapping[str, Any]) -> None:
    """Raises UsageError for an empty option or argument, such as `--error "$UNSET"`."""
    for each in line.command.params:
        value = values.get(each.name or "")
        what = each.opts[0] if each.param_type_name == "option" else f"the argument {each.metavar or each.name}"
        for word in value if isinstance(value, list | tuple) else [value]:
            check_filled(word, what)


def _with_full_ids(line: typer.Context, values: Mapping[str, Any], change: str | None) -> dict[str, Any]:
    """Returns the options and arguments that name jobs, with the full id for each start of one.

    If the command works on the named jobs, --tenant says whose names and keys these are. It is then no filter.
    """

    def full(target: str) -> str:
        if tenant is None and not id_prefixes.may_be_prefix(target):
            return target
        with client(values.get("store")) as opened:
            if tenant is not None:
                return id_prefixes.of_tenant(opened, target, tenant, change)
            return id_prefixes.completed(opened, target, change)

    named = [
        each for each in line.command.params if each.metavar in id_prefixes.METAVARS and values.get(each.name or "")
    ]
    given = {str(each.name): values[str(each.name)] for each in named}
    targeted = any(each.param_type_name == "argument" or each.name == "members_of" for each in named)
    tenant = values.get("tenant") if targeted else None
    found = {
        name: full(value) if isinstance(value, str) else [*map(full, _listed(value))] for name, value in given.items()
    }
    return found if tenant is None else {**found, "tenant": None}


def _listed(words: Sequence[str]) -> Sequence[str]:
    """The jobs that an argument names. `-` stands for the lines of stdin."""
    if [*words] != ["-"]:
        return words
    if not (lines := [line for each in sys.stdin if (line := each.strip())]):
        raise UsageError("the argument - reads jobs from stdin, which is empty: give one on each line")
    return lines


DEV_FOLDER, DEV_FILE = ".rota", "dev.db"
"""Where `rota dev` keeps its jobs, relative to the current folder."""


def settings(*needed: str, **options: Any) -> Settings:
    """Returns the settings from the environment and a command's options. Raises UsageError if one of `needed` is missing.

    Without a store, the commands use the one of `rota dev` in this folder, if it exists.
    """
    found = Settings.from_env(os.environ, **options)
    if not found.store and (own := Path.cwd() / DEV_FOLDER / DEV_FILE).exists():
        found = replace(found, store=f"sqlite:///{own}")
    return found.need(*needed)


def client(store: str | None) -> Client:
    """Returns a client for the store. Its name, for the records of changes, is `USER@HOST`."""
    try:
        user = getpass.getuser()
    except OSError, KeyError:  # a user without a name, as in some containers
        user = str(os.getuid())
    opened = Client.open(settings("store", store=store).store, f"{user}@{socket.gethostname()}")
    opened.brief = True
    return opened


def need_unix(command: str, instead: str = "") -> None:
    """Raises UsageError on Windows, which lacks the signals, process groups and terminals that `command` needs."""
    try:
        import fcntl  # noqa: F401, PLC0415 - every Unix has it
    except ImportError:
        raise UsageError(
            f"{command} does not run on Windows: run it in WSL (`wsl --install`) or in a Linux container{instead}"
        ) from None


def still_paused(client: Client, target: str) -> str:
    """Says which pauses hold up a job or run that a command has tried to start, and whether it is too late for a run."""
    with suppress(RotaError):  # the change itself has succeeded
        reasons = client.explain(target)
        remedies = dict.fromkeys(each.remedy for each in reasons if each.code == "paused")
        late = [f". {each.text.removesuffix('.')}" for each in reasons if each.code == "too_late"]
        return "".join([*(f"; it waits for `{each}`" for each in remedies), *late])
    return ""
