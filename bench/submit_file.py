"""Measure how the time and the memory of `rota submit --file` grow with the file.

The benchmark submits a small file and one that is ten times as large, each to an empty store, and then submits each again. The
figures are the seconds of the whole command, and its peak memory.

    make bench BENCH=submit_file
    make bench BENCH="submit_file --rows 10000"
"""

import json
import os
import subprocess
import tempfile
import time
from pathlib import Path

from common import ROTA, Report, Size, open_bench, parse
lazy from common import Bench

FORMS = {"csv": ("a,b\n", "{0},customer {0}\n"), "jsonl": ("", '{{"a": {0}, "b": "customer {0}"}}\n')}
"""The header and a row of each format."""


def submit(bench: Bench, file: Path) -> tuple[float, float, int]:
    """Return the seconds of the command, its peak memory in MiB, and the number of jobs that it has stored."""
    began = time.monotonic()
    command = [ROTA, "submit", "noop", "--file", str(file), "--json"]
    with subprocess.Popen(command, env=bench.env, stdout=subprocess.PIPE) as process:
        _, _, usage = os.wait4(process.pid, 0)
        seconds = time.monotonic() - began
        printed, _ = process.communicate()
    return seconds, usage.ru_maxrss / 1024, json.loads(printed)["stored"]


def measure(form: str, rows: int, report: Report, smaller: float | None = None) -> float:
    """Submit a file twice, and return the seconds of the first time. `smaller` has those of the small file."""
    header, row = FORMS[form]
    with tempfile.TemporaryDirectory() as folder, open_bench() as bench:
        file = Path(folder) / f"jobs.{form}"
        with file.open("w") as sink:
            sink.write(header)
            sink.writelines(map(row.format, range(rows)))
        with bench.node("worker"):
            bench.wait("the handlers", lambda: bench.value("select exists(select from rota.handler)"))
        seconds, memory, stored = submit(bench, file)
        again, _, doubled = submit(bench, file)
    report.add(
        form,
        rows=rows,
        stored=stored,
        seconds=round(seconds, 1),
        times_the_small=round(seconds / (smaller or seconds), 1),
        peak_mib=round(memory, 1),
        again_s=round(again, 1),
        stored_again=doubled,
    )
    return seconds


def main() -> None:
    """Parse the options and measure."""
    options = parse(__doc__, rows=Size(100_000, 10_000, 200, "rows of the small file"))
    report = Report("submit_file", options)
    for form in FORMS:
        measure(form, options.rows * 10, report, measure(form, options.rows, report))
    report.show()


if __name__ == "__main__":
    main()
