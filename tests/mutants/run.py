"""Mutation tests: introduce deliberate bugs, one at a time, and check that the tests fail.

    run.py [NAME...]   all mutations of mutations.py, or the named ones

The checkout is never changed. Instead, the tests import the package from a temporary folder with links to its files, and each
mutation replaces a link by a modified copy. Child processes of tests run the installed package without the mutation, so only
tests that stay in one process can detect a mutation.

The exit status is 1 if a mutation survives or no longer applies, or if its test fails without it. The last line of output is
one JSON object.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from importlib.util import cache_from_source
from pathlib import Path
from queue import SimpleQueue
from typing import TYPE_CHECKING

from mutations import MUTATIONS, Mutation

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

ROOT = Path(__file__).resolve().parents[2]
PYTEST = Path(sys.executable).parent / "pytest"
OPTIONS = ["-x", "-q", "--no-header", "-p", "no:cacheprovider"]
BOUND = 300.0
"""Seconds for the test of one mutation. A timeout counts as a failure."""
AT_ONCE = min(os.cpu_count() or 1, 8)
"""Mutations that are tried at the same time, each in a view of its own."""
PASSED, FAILED, MEANINGLESS = 0, 1, -1
NONSENSE = ("SyntaxError", "UndefinedColumn", "UndefinedTable", "AmbiguousColumn", "ImportError", "NameError")
"""Errors that show a mutation is not valid code or SQL. Such a failure proves nothing about the tests."""


def main(names: list[str]) -> int:
    """Run the mutations with these names, or all, and print the result of each."""
    chosen = [m for m in MUTATIONS if not names or m.name in names]
    unknown = set(names) - {m.name for m in chosen}
    if unknown:
        print(f"unknown mutations: {', '.join(sorted(unknown))}", file=sys.stderr)
        return 2
    began = time.monotonic()
    found: dict[str, list[str]] = {"caught": [], "survived": [], "broken": []}
    tests = sorted({m.test for m in chosen})
    with tempfile.TemporaryDirectory(prefix="rota-mutants-") as folder, ThreadPoolExecutor(AT_ONCE) as pool:
        views: SimpleQueue[Path] = SimpleQueue()
        for n in range(AT_ONCE):
            subprocess.run([sys.executable, ROOT / "tools" / "package_view.py", Path(folder, str(n))], check=True)
            views.put(Path(folder, str(n)))
        if run(Path(folder, "0"), [f"-n{AT_ONCE}", *tests], BOUND * len(tests), expected={PASSED}) != PASSED:
            print("the tests fail without any mutation", file=sys.stderr)
            return 1

        def judge(mutation: Mutation) -> tuple[str, float]:
            view, started = views.get(), time.monotonic()
            try:
                return verdict_of(view, mutation), time.monotonic() - started
            finally:
                views.put(view)

        for n, (mutation, (verdict, spent)) in enumerate(zip(chosen, pool.map(judge, chosen), strict=True), 1):
            found[verdict].append(mutation.name)
            shown = verdict if verdict == "caught" else verdict.upper()
            print(f"{n:2}/{len(chosen)} {shown:8} {mutation.name}, {spent:.1f} s", flush=True)
    seconds = round(time.monotonic() - began, 1)
    counts = {"caught": len(found["caught"]), "mutations": len(chosen)}
    print(json.dumps({**found, **counts, "seconds": seconds}))
    return 1 if found["survived"] or found["broken"] else 0


def verdict_of(view: Path, mutation: Mutation) -> str:
    """Run one mutation's test. Returns caught, survived, or broken if the mutation does not apply or its test is missing."""
    times = (ROOT / mutation.file).read_text(encoding="utf-8").count(mutation.old)
    if times != 1:
        print(f"   {mutation.old!r} occurs {times} times in {mutation.file}", file=sys.stderr)
        return "broken"
    with applied(view, mutation):
        code = run(view, [mutation.test])
    return {FAILED: "caught", PASSED: "survived"}.get(code, "broken")


@contextmanager
def applied(view: Path, mutation: Mutation) -> Iterator[None]:
    """Replace a link in the view by a modified copy while the context is active."""
    source, link = ROOT / mutation.file, view / "rota" / mutation.file
    text = source.read_text(encoding="utf-8").replace(mutation.old, mutation.new)
    forget(link).write_text(text, encoding="utf-8")
    try:
        yield
    finally:
        forget(link).symlink_to(source)


def forget(file: Path) -> Path:
    """Remove a file of a view with its bytecode, and return its path."""
    file.unlink()
    Path(cache_from_source(str(file))).unlink(missing_ok=True)
    return file


def run(view: Path, tests: list[str], bound: float = BOUND, expected: Collection[int] = (PASSED, FAILED)) -> int:
    """Run tests with the package in `view` and return pytest's exit code, or MEANINGLESS for invalid code."""
    env = {**os.environ, "PYTHONPATH": str(view), "PYTHONDONTWRITEBYTECODE": "", "MAKELEVEL": "1"}
    try:
        done = subprocess.run(
            [PYTEST, *OPTIONS, *tests], cwd=ROOT, env=env, timeout=bound, capture_output=True, text=True, check=False
        )
    except subprocess.TimeoutExpired:
        return FAILED
    code = MEANINGLESS if any(word in done.stdout for word in NONSENSE) else done.returncode
    if code not in expected:
        print(done.stdout[-2000:], done.stderr[-2000:], file=sys.stderr)
    return code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
