"""Build the wheel and the sdist, and check their contents. It publishes nothing.

release.py FOLDER              build and check
release.py FOLDER --install    also install the wheel on each supported Python of this machine, and run a job there
"""

import os
import shutil
import subprocess
import sys
import tarfile
import tomllib
import zipfile
from pathlib import Path
from tempfile import TemporaryDirectory

ROOT = Path(__file__).resolve().parent.parent
FOLDERS: dict[str, str] = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["tool"]["setuptools"][
    "package-dir"
]
PYTHONS = ("3.15",)
SDIST = {"LICENSE", "PKG-INFO", "README.md", "pyproject.toml", "rota.egg-info", "setup.cfg", *FOLDERS.values()}
JOB = """
from rota import App, Retry
from rota.testing import Sandbox

app, calls = App("smoke"), []

@app.handler(retry=Retry(attempts=2, base="1h"))
def flaky(value: int) -> int:
    calls.append(value)
    return 1 // (len(calls) - 1)

with Sandbox(app) as sandbox:
    sandbox.client.submit(flaky.call(value=7))
    sandbox.run_due()
    sandbox.advance("3h")
    assert [run.outcome for run in sandbox.runs] == ["retry", "succeeded"], sandbox.runs
"""


def build(target: Path) -> tuple[Path, Path]:
    """Build the sdist, and the wheel from it. Return the paths of the wheel and the sdist."""
    shutil.rmtree(target, ignore_errors=True)
    with TemporaryDirectory() as folder:  # a build leaves files behind, and would package those of earlier builds
        for name in sources():
            (Path(folder) / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, Path(folder) / name)
        run(
            sys.executable,
            "-m",
            "uv",
            "build",
            "-q",
            "--no-build-isolation",
            "-p",
            sys.executable,
            "-o",
            target,
            folder,
        )
    return next(target.glob("*.whl")), next(target.glob("*.tar.gz"))


def sources() -> list[str]:
    """Return the files of the repository, with new ones, and without those that git ignores."""
    listed = run("git", "-C", ROOT, "ls-files", "--cached", "--others", "--exclude-standard")
    return [name for name in listed.splitlines() if (ROOT / name).is_file()]


def problems(wheel: Path, sdist: Path) -> list[str]:
    """Compare the wheel with the source folders, and look for foreign files in the sdist."""
    built = {name for name in zipfile.ZipFile(wheel).namelist() if ".dist-info/" not in name}
    expected = {name for source in sources() if (name := installed(source))}
    with tarfile.open(sdist) as archive:
        names = {file.name.split("/", 2)[1] for file in archive if file.isfile()}
    return [
        *(
            f"the wheel lacks {name}: see packages and package-data in pyproject.toml"
            for name in sorted(expected - built)
        ),
        *(f"the wheel contains {name}, which is not in the source folders" for name in sorted(built - expected)),
        *(f"the sdist contains {name}" for name in sorted(names - SDIST)),
    ]


def installed(source: str) -> str | None:
    """Return the path of a source file in the wheel, or None if it does not belong there."""
    for package, folder in FOLDERS.items():
        if source.startswith(f"{folder}/"):
            return package.replace(".", "/") + source.removeprefix(folder)
    return None


def pythons() -> dict[str, str]:
    """Return the supported versions of Python on this machine, with their programs."""
    pyenv = Path(os.environ.get("PYENV_ROOT", Path.home() / ".pyenv")) / "versions"
    found = {}
    for version in PYTHONS:
        for program in (f"python{version}", *map(str, sorted(pyenv.glob(f"{version}.*/bin/python")))):
            if (
                shutil.which(program)
                and not subprocess.run([program, "-c", ""], capture_output=True, check=False).returncode
            ):
                found[version] = program
                break
    return found


def install(wheel: Path, program: str) -> str:
    """Install the wheel in an empty environment, and run a job. Return the version that `rota` prints."""
    with TemporaryDirectory() as folder:
        run(program, "-m", "venv", folder)
        run(f"{folder}/bin/pip", "install", "-q", wheel)
        run(f"{folder}/bin/python", "-W", "error", "-c", JOB, cwd=folder)
        return run(f"{folder}/bin/rota", "--version", cwd=folder).strip()


def run(*command: str | Path, cwd: str | Path = ROOT) -> str:
    """Run a command, and return its output. If it fails, exit with what it printed."""
    done = subprocess.run(list(map(str, command)), cwd=cwd, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"{' '.join(map(str, command[:4]))} ... failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def main(target: Path, *options: str) -> None:
    """Build, check and perhaps install."""
    wheel, sdist = build(target)
    if found := problems(wheel, sdist):
        sys.exit("\n".join(found))
    print(f"built and checked {wheel.name} and {sdist.name}")
    if "--install" in options:
        programs = pythons()
        for version in PYTHONS:
            result = install(wheel, programs[version]) if version in programs else "not on this machine, not tried"
            print(f"Python {version}: {result}", flush=True)


if __name__ == "__main__":
    main(Path(sys.argv[1]).absolute(), *sys.argv[2:])
