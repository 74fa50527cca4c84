"""Mutation tests: introduce deliberate bugs, one at a time, and check that the tests fail.

    run.py [NAME...]   all mutations of mutations.py, or the named ones

The checkout is never changed. Instead, the tests import the package from a temporary folder with links to its files, and each
mutation replaces a link by a modified copy. Child processes of tests run the installed package without the mutation, so only
tests that stay in one process can detect a mutation. As in CI, the tests of the tier `repeat` are left out, unless a
mutation names one with its parameters.

The exit status is 1 if a mutation survives or no longer applies, or if its tests fail without it. The last line of output is
one JSON object. Its `by_core` counts the mutations for which a test of `make test` has failed.
"""

from __future__ import annotations

import json
import os
import re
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

from mutations import MUTATIONS, Edit, Mutation

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

ROOT = Path(__file__).resolve().parents[2]
PYTEST = Path(sys.executable).parent / "pytest"
OPTIONS = ["-x", "-q", "--no-header", "-p", "no:cacheprovider", "--hypothesis-profile=unshrunk"]
BOUND = 300.0
"""Seconds for the tests of one mutation. A timeout counts as a failure."""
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
    core, by_core = core_tests(), 0
    tests = sorted({test for m in chosen for test in m.tests})
    with tempfile.TemporaryDirectory(prefix="rota-mutants-") as folder, ThreadPoolExecutor(AT_ONCE) as pool:
        views: SimpleQueue[Path] = SimpleQueue()
        for n in range(AT_ONCE):
            subprocess.run([sys.executable, ROOT / "tools" / "package_view.py", Path(folder, str(n))], check=True)
            views.put(Path(folder, str(n)))
        if run(Path(folder, "0"), [f"-n{AT_ONCE}", *tests], BOUND * len(tests), expected={PASSED})[0] != PASSED:
            print("the tests fail without any mutation", file=sys.stderr)
            return 1

        def judge(mutation: Mutation) -> tuple[str, str, float]:
            view, started = views.get(), time.monotonic()
            try:
                return *verdict_of(view, mutation), time.monotonic() - started
            finally:
                views.put(view)

        for n, (mutation, (verdict, failed, spent)) in enumerate(zip(chosen, pool.map(judge, chosen), strict=True), 1):
            found[verdict].append(mutation.name)
            by_core += failed in core
            shown = ("core" if failed in core else "caught") if verdict == "caught" else verdict.upper()
            print(f"{n:2}/{len(chosen)} {shown:8} {mutation.name}, {spent:.1f} s", flush=True)
    seconds = round(time.monotonic() - began, 1)
    counts = {"caught": len(found["caught"]), "by_core": by_core, "mutations": len(chosen)}
    print(json.dumps({**found, **counts, "seconds": seconds}))
    return 1 if found["survived"] or found["broken"] else 0


def core_tests() -> set[str]:
    """The ids of the tests of `make test`."""
    listed = subprocess.check_output([PYTEST, "--collect-only", "-q", "--tiers=core"], cwd=ROOT, text=True)
    return {line for line in listed.splitlines() if "::" in line}


def verdict_of(view: Path, mutation: Mutation) -> tuple[str, str]:
    """Run one mutation's tests. Returns the verdict, and the id of the test that has caught the mutation, if any.

    The verdict is caught, survived, or broken if the mutation does not apply or a test is missing.
    """
    for edit in mutation.edits:
        times = (ROOT / edit.file).read_text(encoding="utf-8").count(edit.old)
        if times != 1:
            print(f"   {edit.old!r} occurs {times} times in {edit.file}", file=sys.stderr)
            return "broken", ""
    with applied(view, mutation.edits):
        code, output = run(view, list(mutation.tests))
    if code != FAILED:
        return "survived" if code == PASSED else "broken", ""
    failed = re.search(r"^(?:FAILED|ERROR) (\S+::\w+(?:\[.*?\])?)(?: - |$)", output, re.MULTILINE)
    return "caught", failed[1] if failed else ""


@contextmanager
def applied(view: Path, edits: tuple[Edit, ...]) -> Iterator[None]:
    """Replace links in the view by modified copies while the context is active."""
    files = {edit.file: (ROOT / edit.file).read_text(encoding="utf-8") for edit in edits}
    for edit in edits:
        files[edit.file] = files[edit.file].replace(edit.old, edit.new)
    for name, text in files.items():
        forget(view / "rota" / name).write_text(text, encoding="utf-8")
    try:
        yield
    finally:
        for name in files:
            forget(view / "rota" / name).symlink_to(ROOT / name)


def forget(file: Path) -> Path:
    """Remove a file of a view with its bytecode, and return its path."""
    file.unlink()
    Path(cache_from_source(str(file))).unlink(missing_ok=True)
    return file


def run(
    view: Path, tests: list[str], bound: float = BOUND, expected: Collection[int] = (PASSED, FAILED)
) -> tuple[int, str]:
    """Run tests with the package in `view` and return pytest's exit code, or MEANINGLESS for invalid code, and its output."""
    env = {**os.environ, "PYTHONPATH": str(view), "PYTHONDONTWRITEBYTECODE": "", "MAKELEVEL": "1"}
    try:
        done = subprocess.run(
            [PYTEST, *OPTIONS, *tests], cwd=ROOT, env=env, timeout=bound, capture_output=True, text=True, check=False
        )
    except subprocess.TimeoutExpired:
        return FAILED, ""
    code = MEANINGLESS if any(word in done.stdout for word in NONSENSE) else done.returncode
    if code not in expected:
        print(done.stdout[-2000:], done.stderr[-2000:], file=sys.stderr)
    return code, done.stdout


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
