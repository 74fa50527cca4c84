"""Job ids, partitions, and the names of runs. Pure.

Clients generate job ids, so a client can safely repeat a submit even if it has no job key. An id is a UUIDv7.
Its last byte determines the job's partition, the unit by which schedulers divide the jobs among themselves. A run is
named after its job and its tick, the time for which it is scheduled: `JOB@SCHEDULED_FOR`.
"""

import hashlib
import itertools
import os
import re
import time
import uuid
from collections.abc import Iterator
from typing import NamedTuple

from rota.sched.base.arguments import quoted
from rota.sched.base.durations import instant, rfc3339
from rota.sched.base.errors import UsageError

PARTITIONS = 64
"""The number of partitions that jobs are split into. It cannot change during the life of a store."""

NAME = re.compile(r"[A-Za-z0-9_-]{1,100}")
_COUNTER = itertools.count(int.from_bytes(os.urandom(2)))
_VARIANT = dict(zip("0123456789abcdef", "89ab" * 4, strict=True))
_DATE = re.compile(r"\d{4}-\d\d-\d\d")
_OWN_ID = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}(-[0-9a-f]{4}-[0-9a-f]{12})?")
"""A job's id as Rota prints it, in full or short."""


class RunKey(NamedTuple):
    """The identity of a run: the job's id and the tick, as RFC 3339 text in UTC with microseconds."""

    job_id: str
    scheduled_for: str

    def __str__(self) -> str:
        return f"{self.job_id}@{self.scheduled_for}"


def new_job_id() -> str:
    return next(new_job_ids())


def new_job_ids() -> Iterator[str]:
    """Yields new ids of the kind UUIDv7 (RFC 9562): 48 bits of this host's clock in milliseconds, a counter of 12 bits, and 62 random bits.

    No code relies on the time in an id. The counter makes the short ids (see `short`) of jobs from the same millisecond
    differ. Many ids share their system calls, so do not keep the iterator across a fork.
    """
    own, size = os.getpid() * 1597, 1  # forked processes inherit the same counter
    while True:
        ms, digits = f"{time.time_ns() // 1_000_000 & (1 << 48) - 1:012x}", os.urandom(8 * size).hex()
        head = f"{ms[:8]}-{ms[8:]}-7"
        for n in range(0, len(digits), 16):
            count, variant = next(_COUNTER) + own & 0xFFF, _VARIANT[digits[n]]
            yield f"{head}{count:03x}-{variant}{digits[n + 1 : n + 4]}-{digits[n + 4 : n + 16]}"
        size = min(4 * size, 256)


def partition_of(job_id: str) -> int:
    """Returns the partition of a full job id, from 0 to 63."""
    return int(job_id[-2:], 16) % PARTITIONS


def short(job_id: str) -> str:
    """Returns the first 16 digits of a job id, for lists. A command that Rota suggests has the full id."""
    return job_id[:18]


def check_name(value: str, what: str) -> str:
    """Returns `value` if it is a valid name for a handler, queue or tenant. Otherwise raises UsageError."""
    if not isinstance(value, str) or not NAME.fullmatch(value):
        near = isinstance(value, str) and NAME.fullmatch(value.replace(".", "-"))
        example = f", as in {near[0]!r}" if near else ""  # Rota's name for the dotted name of a task
        raise UsageError(
            f"{what} {quoted(value)} is not a name: use 1 to 100 of the characters A-Z a-z 0-9 _ -{example}"
        )
    return value


def name_of_path(path: str) -> str:
    """Returns the handler name for a dotted path. If the path is too long or not ASCII, the name ends in a hash.

    >>> name_of_path("shop.jobs.send")
    'shop-jobs-send'
    """
    name = path.replace(".", "-")
    if NAME.fullmatch(name):
        return name
    return f"{re.sub('[^A-Za-z0-9_-]', '_', name)[-87:].lstrip('-')}-{hashlib.sha256(path.encode()).hexdigest()[:12]}"


class IdRange(NamedTuple):
    """The lowest and the highest job id that begin with a prefix."""

    low: str
    high: str


def id_range(text: str) -> IdRange | None:
    """Returns the range of job ids that begin with `text`: 4 to 32 hex digits, with dashes anywhere. None for other text."""
    digits = text.replace("-", "").lower()
    if not re.fullmatch("[0-9a-f]{4,32}", digits):
        return None
    return IdRange(str(uuid.UUID(digits.ljust(32, "0"))), str(uuid.UUID(digits.ljust(32, "f"))))


def split_run(text: str) -> tuple[str, str | None]:
    """Splits `JOB@T` into the job and its tick in canonical form. The tick is None if `text` names only a job.

    JOB may be a job key, which can itself contain `@`. So T counts as a tick only if it begins with a date, or
    if JOB is a job id. In these cases, raises UsageError if T is not a valid time.
    """
    check_target(text)
    job, _, tick = text.rpartition("@")
    if (not _DATE.match(tick) and not _OWN_ID.fullmatch(job)) or not job:
        return text, None
    return job, rfc3339(instant(tick, "the tick of a run"))


def key_or_run(text: str) -> bool:
    """Whether `text` could be either a job key or a run, so that the caller has to look it up in the store.

    An example is `report@2026-12-01`. After a job id, `@` always marks a run.
    """
    check_target(text)
    job, _, tick = text.rpartition("@")
    return bool(job and _DATE.match(tick) and not _OWN_ID.fullmatch(job))


def check_target(text: str) -> None:
    """Raises UsageError for a value that can be neither a job nor a run. A key has up to 200 characters of any kind."""
    if not isinstance(text, str) or len(text) > 250 or not text.strip() or re.search("[\0\ud800-\udfff]", text):
        raise UsageError(f"{quoted(text)} is not a job: give its id, its name, its job key, or JOB@SCHEDULED_FOR")
