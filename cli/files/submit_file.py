"""`rota submit --file`: checks all rows of a file, and then stores their jobs. Also reads the rows of `--needs-file`.

The checked jobs wait in a temporary database on disk. So memory stays constant, the file can be a pipe, and a change of the
file between the two steps does no harm.

Each job has a job key, so that a second try stores no job twice. A row without a key gets one from its
content, and not from its position or its file, because people correct, sort, extend and convert a file before they send
it again. Only the user knows whether such a row in a different file is the same job. So the row's request includes a
hash of all rows, which makes it a conflict there.
"""

import hashlib
import json
import pickle
import sqlite3
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from dataclasses import asdict, dataclass, replace
from functools import partial
from itertools import tee
from typing import Any

import typer
from rota.cli.files.cells import Cells
from rota.cli.files.read_rows import Row, Rows
from rota.cli.files.row_to_job import ColumnError, RowJobs
from rota.cli.render import output
from rota.sched.base.errors import Conflict, Refused, RotaError, UsageError
from rota.sched.base.sealing import SEAL, blanked
from rota.sched.client import plans
from rota.sched.model.job import KEY_SECONDS, JobRef, NewJob
from rota.sched.model.needs import check_size
from rota.sched.model.request import Submission, request_of
from rota.sched.model.secret_requests import stamped, unstamped
from rota.sched.store.common.submit import BATCH, submit_jobs
lazy from rota.sched.client.client import Client
lazy from rota.sched.store.transaction import Transaction

type Batch = list[tuple[int, NewJob]]
"""Jobs with the numbers of their rows."""

MOST_PROBLEMS = 10
"""The check stops after this many bad rows."""
PROGRESS_SECONDS = 2
_BATCH_BYTES = 4_000_000
_DERIVED = "rota.file:"
"""The beginning of the keys that Rota derives from rows."""
_DAYS = KEY_SECONDS // 86_400


@dataclass
class Counts:
    """The result, as --json prints it.

    rows: the rows with a job.
    stored: the new jobs.
    duplicates: the rows whose job was stored before, or by an earlier row with the same key.
    cancelled: the duplicates whose job was cancelled.
    conflicts: the rows whose key belongs to a job with other options.
    """

    rows: int = 0
    stored: int = 0
    duplicates: int = 0
    cancelled: int = 0
    conflicts: int = 0


def submit_file(
    client: Client,
    shared: Mapping[str, Any],
    batch_name: str | None,
    file: str,
    *,
    dry_run: bool,
    skip_stored: bool,
    **reading: Any,
) -> None:
    """Submits the jobs of a file. `shared` has the command's options for all jobs, and `batch_name` is its --key."""
    source = _Source(client, file, shared, "write `rota submit HANDLER --file`", **reading)
    with closing(_Spool(batch_name)) as spool:
        source.check(lambda row: spool.add(row.number, *source.jobs.job(row.values)))
        if spool.twin:
            twins = f"{spool.twins:,} of the rows repeat an earlier row"
            output.complain(f"{source.name}: {twins}, and each becomes a separate job: {spool.twin}")
        _check_keys(client, spool, source, skip_stored=skip_stored)
        counts = _store(client, spool, dry_run=dry_run, skip_stored=skip_stored)
    _report(counts, dry_run=dry_run)


def read_members(client: Client, file: str, handler: str | None, **reading: Any) -> list[Submission]:
    """Returns the jobs of `--needs-file`: the members, for which the submitted job waits.

    They need no keys, because one transaction stores them together with that job.
    """
    source = _Source(client, file, {"handler": handler}, "give --needs-handler", **reading)
    members: list[Submission] = []

    def add(row: Row) -> None:
        check_size(len(members) + 1)
        members.append(source.jobs.member(row.values))

    source.check(add)
    return members


class _Source:
    """A file of jobs. It prints its bad rows. The arguments are those of `RowJobs`, and the options for reading the file."""

    def __init__(self, client: Client, file: str, shared: Mapping[str, Any], how: str, **reading: Any) -> None:
        self._cells = Cells(reading.pop("decimal"), reading.pop("dates"))
        self.jobs = RowJobs(client.run(client.store.handlers()), shared, self._cells, how)
        self._rows = Rows(file, self.jobs.names(), **reading)
        self.name = self._rows.name
        self._problems = 0

    def check(self, add: Callable[[Row], None]) -> None:
        """Passes each readable row to `add`. Raises UsageError if a row is bad, or if there is none."""
        progress, empty, rows = _Progress(), True, iter(self._rows)

        def later(column: str) -> Iterator[object]:
            nonlocal rows
            rows, ahead = tee(rows)
            return (row.values.get(column) for row in ahead)

        self._cells.later = later
        while row := next(rows, None):
            self._cells.separator, empty = self._rows.separator, False
            if row.problem:
                self.reject(row.number, row.problem)
            else:
                try:
                    add(row)
                except RotaError as error:
                    self.reject(row.number, str(error), last=isinstance(error, ColumnError))
            if row.number % BATCH == 0:
                progress.show(f"checked {row.number:,} rows")
        self.refuse()
        if empty:
            raise UsageError(f"{self.name} has no jobs: give a header and a row for each job, or JSON Lines")

    def reject(self, number: int, problem: str, *, last: bool = False) -> None:
        output.complain(f"{self.name}, row {number}: {problem}")
        self._problems += 1
        if last or self._problems == MOST_PROBLEMS:
            raise UsageError(f"nothing was stored, and the check stopped at row {number}: correct it and try again")

    def refuse(self) -> None:
        if self._problems:
            raise UsageError(f"nothing was stored: correct {'this row' if self._problems == 1 else 'these rows'}")


class _Progress:
    """Prints the first line to stderr, and then one every few seconds."""

    _next = 0.0

    def show(self, line: str) -> None:
        if time.monotonic() >= self._next:
            output.complain(line)
            sys.stderr.flush()
            self._next = time.monotonic() + PROGRESS_SECONDS


class _Spool:
    """The checked jobs, on disk. It gives each job its key."""

    def __init__(self, batch_name: str | None) -> None:
        self._name = batch_name
        self._db = sqlite3.connect("")  # a temporary file, which disappears with the process
        self._db.executescript("""
            pragma journal_mode = off;
            create table batch (jobs blob);
            create table seen (digest blob primary key, first integer, request text, times integer) without rowid;
        """)
        self._batch: Batch = []
        self._bytes = 0
        self._content = 0
        """A hash of the rows without a key, in any order. 0 for a batch with a name, which may have several files."""
        self.rows = 0
        self.twins = 0
        """The number of rows without a key that are equal to an earlier one."""
        self.twin = ""
        """A description of the first such row, for the warning."""

    def add(self, number: int, job: NewJob, content: object) -> None:
        """Raises UsageError if an earlier row has the same tenant and key or name, but another job."""
        if job.key or job.name:
            what = f"job key {job.key!r}" if job.key else f"name {job.name!r}"
            first, request, _ = self._note(_digest(what, job.tenant), number, job.request[:16])
            if request != job.request[:16]:
                raise UsageError(f"row {first} has the same {what}, but describes a different job: change one of them")
        else:
            digest = _digest(self._name, content)
            first, _, times = self._note(digest, number, "")
            if times > 1 and SEAL not in job.args:  # the digest does not tell secrets apart
                self.twins += 1
                self.twin = self.twin or f"row {number} equals row {first}"
            self._content += 0 if self._name else int.from_bytes(digest)
            request = request_of(job, replace(job.policy, trace=None, meta=None))
            job = job._replace(key=f"{_DERIVED}{digest.hex()}:{times}", request=request)
        self.rows += 1
        self._batch.append((number, job))
        self._bytes += len(job.args)
        if len(self._batch) == BATCH or self._bytes > _BATCH_BYTES:
            self._flush()

    def _note(self, digest: bytes, number: int, request: str) -> tuple[int, str, int]:
        """Counts a row under its digest.

        Returns the number of the first row with this digest, the `request` (a hash of the job) of that row, and the
        count.
        """
        if self._db.execute("insert or ignore into seen values (?, ?, ?, 1)", (digest, number, request)).rowcount:
            return number, request, 1
        self._db.execute("update seen set times = times + 1 where digest = ?", (digest,))
        found = self._db.execute("select first, request, times from seen where digest = ?", [digest])
        first, request, times = found.fetchone()
        return first, request, times

    def _flush(self) -> None:
        if self._batch:
            self._db.execute("insert into batch values (?)", (pickle.dumps(self._batch),))
        self._batch, self._bytes = [], 0

    def batches(self) -> Iterator[Batch]:
        self._flush()
        for (jobs,) in self._db.execute("select jobs from batch order by rowid"):
            yield [(number, self._of_file(job)) for number, job in pickle.loads(jobs)]  # noqa: S301 - this process has written them

    def _of_file(self, job: NewJob) -> NewJob:
        if not (self._content and _is_derived(job)):
            return job
        digest = hashlib.sha256(f"{unstamped(job.request)} {self._content}".encode()).hexdigest()
        return job._replace(request=stamped(digest, [job.args]))

    def close(self) -> None:
        self._db.close()


def _is_derived(job: NewJob) -> bool:
    return (job.key or "").startswith(_DERIVED)


def _digest(*parts: object) -> bytes:
    """Hashes the parts of a key. The result must never change, because a second try may run on a later version of Rota.

    It may have other keys for secrets, too, so secrets do not count.
    """
    return hashlib.sha256(blanked(json.dumps(parts, sort_keys=True)).encode()).digest()[:16]


def _check_keys(client: Client, spool: _Spool, source: _Source, *, skip_stored: bool) -> None:
    """Finds the rows whose key or name belongs to another job, in transactions that roll back."""
    progress = _Progress()
    for batch in spool.batches():
        if own := [(number, job) for number, job in batch if not (skip_stored and _is_derived(job))]:
            for (number, job), answer in zip(own, _submit(client, own, dry=True), strict=True):
                if isinstance(answer, Conflict) and _is_derived(job):
                    raise Refused(
                        f"nothing was stored, because row {number} of {source.name} already has a job, from a different file or "
                        "with other options: to store every row, name a new batch with --key NAME, or to store only the new rows, "
                        "give --skip-stored"
                    )
                if isinstance(answer, Refused):
                    source.reject(number, str(answer))
            if spool.rows > BATCH:
                progress.show(f"checked the job keys up to row {own[-1][0]:,}")
    source.refuse()


def _store(client: Client, spool: _Spool, *, dry_run: bool, skip_stored: bool) -> Counts:
    counts, progress = Counts(), _Progress()
    try:
        for batch in spool.batches():
            for (number, job), answer in zip(batch, _submit(client, batch, dry=dry_run), strict=True):
                skipped = skip_stored and isinstance(answer, Conflict) and _is_derived(job)
                _count(counts, number, JobRef(job.id, duplicate=True) if skipped else answer)
            if counts.rows < spool.rows:
                progress.show(f"{'tried' if dry_run else 'submitted'} {counts.rows:,} of {spool.rows:,} rows")
    except RotaError, KeyboardInterrupt:
        if not dry_run:
            output.complain(
                f"stopped after {counts.rows:,} of {spool.rows:,} rows. Run the same command again within {_DAYS} days: "
                "it stores only the rest"
            )
        raise
    return counts


def _count(counts: Counts, number: int, answer: JobRef | Refused) -> None:
    """Counts the answer for a row. Prints the first conflict, and the first cancelled job."""
    counts.rows += 1
    if isinstance(answer, Refused):
        counts.conflicts += 1
        if counts.conflicts == 1:
            output.complain(f"row {number}: {answer}")
    elif not answer.duplicate:
        counts.stored += 1
    else:
        counts.duplicates += 1
        counts.cancelled += bool(answer.cancelled)
        if answer.cancelled and counts.cancelled == 1:
            output.complain(f"row {number} belongs to job {answer.id}, which will not run: {answer.cancelled}")


def _submit(client: Client, batch: Batch, *, dry: bool) -> list[JobRef | Refused]:
    def attempt(jobs: list[NewJob], repeated: bool) -> Transaction[list[JobRef | Refused]]:  # noqa: FBT001
        txn = submit_jobs(client.store, [job._replace(repeats=True) for job in jobs], repeated=repeated)
        return replace(txn, dry=True, single=False) if dry else txn

    plan = plans.retry_in_doubt(partial(attempt, [job for _, job in batch]), "run the same command again")
    return client._do(plan)  # noqa: SLF001 - `submit_many` would stop at the first conflict, without its position


def _report(counts: Counts, *, dry_run: bool) -> None:
    others = {
        "already stored": counts.duplicates - counts.cancelled,
        "already stored and cancelled": counts.cancelled,
        "already stored with other options": counts.conflicts,
    }
    words = [f"{'would store' if dry_run else 'stored'} {counts.stored:,} job{'' if counts.stored == 1 else 's'}"]
    words += [f"{number:,} {what}" for what, number in others.items() if number]
    output.report(asdict(counts) | {"dry_run": dry_run}, ", ".join(words))
    if counts.stored < counts.rows:
        output.complain(
            "Rota has skipped rows that it stored before. To run such rows again, name a new batch with "
            "--key NAME. Rows with a job key of their own need new ones"
        )
    if counts.cancelled or counts.conflicts:
        raise typer.Exit(1)
