"""Run all benchmarks, one after another. `make bench` runs this script.

    make bench                    short sizes, about an hour on two cores
    make bench BENCH=--quick      tiny sizes, to check that everything works
    make bench BENCH=--full       full sizes, which take much longer
    make bench BENCH="--commit-ms 2"    each commit in Postgres takes 2 ms longer

If a benchmark fails or takes too long, the others still run, and the exit status is 1.
"""

import argparse
import json
import os
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress

from common import ROOT, add_commit_option, end, exit_on_sigterm, show

BENCHES = (
    "pipeline",
    "everyday",
    "stores",
    "cost",
    "idle",
    "lateness",
    "latency",
    "steady",
    "stored",
    "churn",
    "brokers",
    "history",
    "calendars",
    "on_time",
    "tenants",
    "redrive",
    "submit_file",
    "interfaces",
    "growth",
    "limits",
    "balance",
    "weights",
    "needs",
    "steps",
    "streams",
    "together",
    "shards",
    "peers",
    "herd",
)
MINUTES = 30.0
"""Time limit for each benchmark."""


def run(name: str, size: list[str]) -> tuple[list[dict[str, object]], str]:
    """Run a benchmark and return its figures, and the reason if it failed. Kills its remaining processes."""
    command = [sys.executable, str(ROOT / "bench" / f"{name}.py"), *size]
    why = ""
    # Use a file, because a process that outlives the benchmark would keep a pipe open.
    with tempfile.TemporaryFile("w+") as out:
        process = subprocess.Popen(command, stdout=out, start_new_session=True)
        try:
            if process.wait(MINUTES * 60):
                why = f"{name} failed"
        except subprocess.TimeoutExpired:
            why = f"{name} took longer than {MINUTES:.0f} minutes"
        finally:
            end(process)
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
        out.seek(0)
        return [json.loads(line) for line in out if line.startswith("{")], why


def main() -> int:
    """Run each benchmark in a separate process, and print all figures at the end."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    sizes = parser.add_mutually_exclusive_group()
    sizes.add_argument("--quick", action="store_const", const=["--quick"], dest="size", default=["--short"])
    sizes.add_argument("--full", action="store_const", const=[], dest="size")
    add_commit_option(parser)
    options = parser.parse_args()
    exit_on_sigterm()
    rows, failed = [], []
    for name in BENCHES:
        figures, why = run(name, [*options.size, f"--commit-ms={options.commit_ms}"])
        rows += figures
        if why:
            failed.append(why)
    show(rows)
    if failed:
        print(f"bench: {', '.join(failed)}: see above", file=sys.stderr)
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
