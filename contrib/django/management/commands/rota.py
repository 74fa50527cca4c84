"""`manage.py rota ...` runs the command line of Rota with the Django setting `ROTA`."""

import argparse
import os
import re
import sys
from collections.abc import Mapping
from contextlib import redirect_stderr, redirect_stdout
from typing import Any

import rota.cli.main  # noqa: F401 - registers the commands
from django.core.management.base import BaseCommand
from django.db import connection
from rota.cli.common import app, exit_codes
from rota.contrib.django import config

WORKER = "rota.contrib.django.worker"
LOADING = ("worker", "run", "dev", "apply")
"""The commands that load an app."""
APP = re.compile(r"[A-Za-z_][\w.]*:[A-Za-z_]\w*")
_VARIABLES = {"traceback": "ROTA_DEBUG", "no_color": "NO_COLOR", "force_color": "FORCE_COLOR"}
"""The environment variable that corresponds to each of Django's common options."""


class Command(BaseCommand):  # type: ignore[misc]  # Django has no types
    help = "Run a command of Rota with the settings of this project, for example `manage.py rota worker`."
    requires_system_checks = ()

    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        """Collects all arguments unparsed, because Rota's own command line parses them."""
        parser.add_argument("words", nargs=argparse.REMAINDER, metavar="...", help="the command and its options")
        parser.add_argument("--skip-checks", action="store_true", help=argparse.SUPPRESS)

    def handle(self, *, words: list[str], **options: Any) -> None:
        """Runs the command. Exits with its exit code if it fails."""
        common, words = _without_common_options(words)
        for name, variable in _VARIABLES.items():
            if options.get(name) or getattr(common, name):
                os.environ[variable] = "1"
        with exit_codes():
            os.environ.update(environment(config.values()))
        if words and words[0] in LOADING:
            words = [
                APP.sub(rf"{WORKER}:\g<0>", word)
                if all(map(APP.fullmatch, word.split(","))) and before != "--queue"
                else word
                for before, word in zip(["", *words], words, strict=False)
            ]
        try:
            with (
                redirect_stdout(options.get("stdout") or sys.stdout),
                redirect_stderr(options.get("stderr") or sys.stderr),
            ):
                app(words, prog_name="manage.py rota")
        except SystemExit as done:
            if done.code:
                raise


def _without_common_options(words: list[str]) -> tuple[argparse.Namespace, list[str]]:
    """Separates the options that all Django commands share from Rota's arguments.

    Django has already applied `--settings` and `--pythonpath`.
    """
    parser = argparse.ArgumentParser("manage.py rota", add_help=False, allow_abbrev=False)
    parser.add_argument("-v", "--verbosity", choices="0123")
    for name in ("--settings", "--pythonpath"):
        parser.add_argument(name)
    for name in ("--traceback", "--no-color", "--force-color", "--skip-checks"):
        parser.add_argument(name, action="store_true")
    end = words.index("--") if "--" in words else len(words)
    common, own = parser.parse_known_args(words[:end])
    return common, own + words[end:]


def environment(values: Mapping[str, Any]) -> dict[str, str]:
    """The Django setting `ROTA` as environment variables. By default, the store is Django's database."""
    found = config.variables(values)
    if config.named_store() is None and ("DATABASE" in values or connection.vendor in config.VENDORS):
        found["ROTA_STORE"] = config.store_url(config.store_alias())
    if values.get("APP") or not os.environ.get("ROTA_APP"):
        found["ROTA_APP"] = f"{WORKER}:app"
    return found
