"""Rota's setup of logging gives way to that of the app."""

import subprocess
import sys

import pytest

PROGRAM = """
import logging, logging.config
from rota.cli import logs
{before}
logs.configure("info")
{after}
logging.getLogger("shop").debug("detail")
logging.info("hello")
"""
OWN = 'logging.basicConfig(format="app %(message)s", level="INFO")'


def lines(before="", after=""):
    """The lines that a program logs, without Rota's times."""
    program = PROGRAM.format(before=before, after=after)
    done = subprocess.run([sys.executable, "-P", "-c", program], capture_output=True, text=True, check=True)
    return [line.rpartition("Z ")[2] for line in done.stderr.splitlines()]


@pytest.mark.parametrize("when", ["before", "after"])
def test_the_format_of_the_app_stays(when):
    assert lines(**{when: OWN}) == ["app hello"]


def test_a_basic_config_with_only_a_level_keeps_the_format_of_rota():
    assert lines(after='logging.basicConfig(level="DEBUG"); logging.basicConfig()') == [
        "level=debug logger=shop message=detail",
        "level=info logger=root message=hello",
    ]
