"""Refuses a migration that needs a stop while schedulers or workers of an older release are live."""

import re
from collections.abc import Sequence
from typing import Any

from rota.sched.base.errors import Refused
lazy from rota.sched.base.version import __version__


def _is_before(version: str, release: tuple[int, int]) -> bool:
    """Whether `version` is older than `release`.

    False for the members of a sandbox or test, which run their client's code and have no real version.
    """
    numbers = re.match(r"(\d+)\.(\d+)", version)
    return numbers is not None and tuple(map(int, numbers.groups())) < release


def refuse_if_live(members: Sequence[Any], *, all_stop: bool) -> None:
    """Raises Refused if a migration would skip a release for one of the members. Each has a kind, host, pid and version.

    all_stop: the migration breaks the previous release, too.
    """
    major, minor = map(int, __version__.split(".")[:2])
    if members := [each for each in members if all_stop or _is_before(each[3], (major, minor - 1))]:
        raise Refused(
            f"this upgrade needs downtime, but these processes are live: {_names(members)}. Nothing has changed. Stop "
            "them, and run `rota migrate` again. Jobs wait in the store meanwhile. A process that was killed counts as "
            "live until its lease ends, by default after 15 s"
        )


def _names(members: Sequence[Any]) -> str:
    return ", ".join(f"{kind} {host}:{pid} ({version})" for kind, host, pid, version, *_ in members)
