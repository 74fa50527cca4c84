"""`rota export` writes a day of history as gzipped JSON lines, one for each ended run.

The lines have the same keys as `rota runs --history --json`. The command reads the day in pages, with a short transaction for
each. That limits memory, and avoids a long snapshot, which would keep dead rows in all tables. The history of a past day never
changes, so its export always consists of the same bytes.
"""

import hashlib
import json as jsonlib
import os
import sys
import zlib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import date, timedelta
from pathlib import Path
from typing import Any, BinaryIO

from rota.cli.common import command
from rota.cli.options import OF_LIVE_RUNS, advise_filters, flag, given_keywords, text
from rota.sched.base.durations import count_text, size_text
from rota.sched.base.errors import NotFound, Refused, UsageError
lazy from rota.cli.render import output
lazy from rota.cli.render.rows import COLUMNS
lazy from rota.sched.client.client import Client
lazy from rota.sched.store.views import Row


@command(
    "rota export --list",
    "rota export --day yesterday",
    "rota export --day yesterday --tenant acme --out acme.jsonl.gz",
    "rota export --day 2026-11-30 --out - | aws s3 cp - s3://history/2026-11-30.jsonl.gz",
    options={
        **OF_LIVE_RUNS,
        "state": text("Only runs with this outcome, such as succeeded.", "STATE"),
        "day": text("The day (UTC) on which the runs ended: 2026-11-30, or yesterday.", "DAY"),
        "out": text("The file to write. Default: rota-history-DAY.jsonl.gz. - is stdout.", "FILE"),
        "days": flag("--list", "List the available days with their sizes, and when each will be deleted."),
        "force": flag("--force", "Replace an existing file."),
    },
    reads=True,
)
def export(client: Client, day: str | None, out: str | None, *, days: bool, force: bool, **which: Any) -> None:
    """Export a day of history to a file.

    The file has gzipped JSON lines, one for each run that ended on that day and matches the filters. Dead runs are not part of
    history. Filters need --out. Only you can read the file, because it has the arguments and results with their secrets.
    """
    if days == (day is not None):
        raise UsageError("give --day, or --list to see the available days")
    which = given_keywords(which)
    if which and days:
        raise UsageError(f"--list together with --{min(which)}: filters work only with --day")
    if which and out is None:
        raise UsageError(
            f"--{min(which)} exports only part of the day, but the default file name is for a whole day: give --out"
        )
    if day is None:
        output.listing([dict(row) for row in client.history_days()], COLUMNS["day"], "no runs")
    else:
        _export_day(client, day, out, which, force=force)


def _export_day(client: Client, text: str, out: str | None, which: Mapping[str, Any], *, force: bool) -> None:
    """Writes the runs of a day that match `which` to a file. If `out` is `-`, writes it to stdout and the report to stderr."""
    day = _day(client, text)
    if out == "-":
        if output.stdout().isatty():
            raise UsageError("--out is '-', but stdout is a terminal: redirect it to a file or a pipe")
        done = _write(client, day, which, output.stdout().buffer)
    else:
        path = Path(out or f"rota-history-{day}.jsonl.gz")
        with _whole_file(path, force=force) as sink:
            done = {**_write(client, day, which, sink), "file": str(path)}
    if not done["rows"]:
        advise_filters(client, which)
    if not done["complete"]:
        output.complain(f"{day} is not over yet: runs that end later are missing")
    line = f"{day}: {count_text(done['rows'], 'run')}, {size_text(done['bytes'])}"
    if done["file"]:
        output.report(done, f"{line}, in {done['file']}")
    elif output.scripted.get():
        output.emit(done, sys.stderr)
    else:
        output.complain(line)


def _day(client: Client, text: str) -> str:
    """Parses a day (UTC): YYYY-MM-DD, or `today` or `yesterday` by the store's clock."""
    back = {"today": 0, "yesterday": 1}.get(text)
    try:
        if back is None:
            return str(date.fromisoformat(text))
    except ValueError:
        raise UsageError(f"--day is {text!r}: give a day (UTC) such as 2026-11-30, or yesterday") from None
    today = client.status().now[:10]
    return str(date.fromisoformat(today) - timedelta(days=back))


def _write(client: Client, day: str, which: Mapping[str, Any], sink: BinaryIO) -> Row:
    """Writes a day, and returns the report for `--json`. Raises NotFound if the store has no history for the day."""
    days = {row["day"]: row for row in client.history_days()}
    if day not in days:
        raise NotFound(f"there is no history of {day}: `rota export --list` shows the available days")
    packer, digest = zlib.compressobj(9, wbits=31), hashlib.sha256()  # 31 selects the gzip format
    rows, size, complete = 0, 0, not days[day]["open"]
    client.brief = False

    def put(packed: bytes) -> int:
        sink.write(packed)
        digest.update(packed)
        return len(packed)

    for run in client.runs(day=day, **which):
        line = jsonlib.dumps({name: value for name, value in run.items() if name != "state"}, ensure_ascii=False)
        rows, size = rows + 1, size + put(packer.compress(f"{line}\n".encode()))
    size += put(packer.flush())
    written = {"bytes": size, "sha256": digest.hexdigest(), "complete": complete}
    return {"day": day, "rows": rows, **written, "file": None}


@contextmanager
def _whole_file(path: Path, *, force: bool) -> Iterator[BinaryIO]:
    """Opens a file that appears under its name only when it is complete, and that only its owner can read. After an error, no file is left.

    Raises Refused if the file cannot be written, or if it exists and `force` is False.
    """
    part = path.parent / f".{path.name}.{os.getpid()}.part"
    try:
        if path.is_dir():
            raise Refused(f"{path} is a folder: give --out the name of a file")
        if path.exists() and not force:
            raise Refused(f"{path} already exists: give --force to replace it, or another --out")
        with open(part, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as sink:
            try:
                yield sink
                sink.flush()
                os.fsync(sink.fileno())
                part.replace(path)
            finally:
                part.unlink(missing_ok=True)
    except OSError as error:
        raise Refused(f"cannot write {path}: {error.strerror or error}; give another --out") from error
