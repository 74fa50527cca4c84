"""Lay out the package in a folder as if it were installed, with links to the source files.

    package_view.py FOLDER

Type checkers and import-linter use this layout, because they do not follow the editable install.
"""

import shutil
import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent


def main(target: Path) -> None:
    """Recreate `target` with a folder for each package and a link for each of its files."""
    shutil.rmtree(target, ignore_errors=True)
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["tool"]["setuptools"]
    for package in settings["packages"]:
        folder = target / package.replace(".", "/")
        folder.mkdir(parents=True, exist_ok=True)
        for source in source_of(package, settings["package-dir"]).iterdir():
            if source.is_file():
                (folder / source.name).symlink_to(source)


def source_of(package: str, folders: dict[str, str]) -> Path:
    """Return the source folder of a package, from its own entry in `package-dir` or from its parent's."""
    if package in folders:
        return ROOT / folders[package]
    parent, _, name = package.rpartition(".")
    return source_of(parent, folders) / name


if __name__ == "__main__":
    main(Path(sys.argv[1]).absolute())
