"""The previous release of Rota: the newest one whose commit CHANGELOG.md names.

previous.py FOLDER    replaces the folder with the release's files
"""

import re
import shutil
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent


def unpack(folder: Path) -> None:
    """Replaces the folder with the files of the release. Raises LookupError if this clone does not have them."""
    named = re.search(r"^Commit `(\w+)`", (ROOT / "CHANGELOG.md").read_text(encoding="utf-8"), re.MULTILINE)
    if not named:
        raise LookupError("CHANGELOG.md names no commit of a release")
    if not shutil.which("git"):
        raise LookupError("git is not installed")
    command = ["git", "--git-dir=.git", "archive", named[1]]  # not the repository of a parent folder
    archive = subprocess.run(command, cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        raise LookupError(f"this clone lacks the previous release, commit {named[1]}: try `git fetch --unshallow`")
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


if __name__ == "__main__":
    try:
        unpack(Path(sys.argv[1]))
    except LookupError as error:
        sys.exit(str(error))
