"""The releases of Rota whose commits CHANGELOG.md names."""

import re
import shutil
import subprocess
import sysconfig
import venv
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent


def commits() -> dict[str, str]:
    """The commit of each release by its version, newest first."""
    changelog = (ROOT / "CHANGELOG.md").read_text(encoding="utf-8")
    return dict(re.findall(r"^## (\S+) .*\n+Commit `(\w+)`", changelog, re.MULTILINE))


def unpack(folder: Path, version: str) -> None:
    """Replaces the folder with the files of a release. Raises LookupError if this clone does not have them."""
    commit = commits().get(version)
    if not commit:
        raise ValueError(f"CHANGELOG.md names no commit of release {version}")
    if not shutil.which("git"):
        raise LookupError("git is not installed")
    command = ["git", "--git-dir=.git", "archive", commit]  # not the repository of a parent folder
    archive = subprocess.run(command, cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        raise LookupError(f"this clone lacks release {version}, commit {commit}: try `git fetch --unshallow`")
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    subprocess.run(["tar", "-x"], cwd=folder, input=archive.stdout, check=True)


def install(folder: Path) -> None:
    """Installs the unpacked release in its `.venv`. It shares the dependencies of this checkout, so it needs no network."""
    home = folder / ".venv"
    venv.create(home, symlinks=True)
    (packages,) = home.glob("lib/*/site-packages")
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"), encoding="utf-8")
    options = ["--quiet", "--no-index", "--no-deps", "--no-build-isolation", "--ignore-installed"]
    subprocess.run([home / "bin" / "python", "-I", "-m", "pip", "install", *options, folder], check=True)
