"""Find the servers' programs on this machine, or install them from Debian if that is allowed."""

import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from servers.errors import Missing

POLICY = Path("/usr/sbin/policy-rc.d")


@dataclass(frozen=True)
class Product:
    """A server's programs: the Debian package that contains them, and the folders to search.

    `setting` is an environment variable that makes the program unnecessary, for error messages.
    """

    name: str
    package: str
    setting: str
    programs: tuple[str, ...]
    folders: Callable[[], Iterator[Path]]

    def find(self) -> Path | None:
        """Return the first folder that has all the programs."""
        for folder in self.folders():
            if all((folder / program).exists() for program in self.programs):
                return folder
        return None

    def ensure(self) -> Path:
        """Return the folder with the programs and install the package if there is none. Raises `Missing`."""
        if found := self.find():
            return found
        debian(self.name, [self.package], self.setting)
        if found := self.find():
            return found
        remedy = f": set {self.setting}" if self.setting else ""
        raise Missing(f"{self.name} is missing: the package {self.package} does not contain it{remedy}")


def all_products() -> None:
    """Install the programs of the whole test suite. Raises one `Missing` for all that cannot be installed.

    The suite needs PostgreSQL and RabbitMQ even if its shared servers are elsewhere, because some tests start their own.
    """
    if absent := [product for product in PRODUCTS if not product.find()]:
        names = ", ".join(product.name for product in absent)
        try:
            debian(f"some of what the tests need ({names})", [product.package for product in absent], "")
        except Missing as error:
            raise Missing(f"{error}. To run the other tests all the same: make test-rest TESTS=tests") from None


def postgres_bin() -> Path:
    """Return the folder with `postgres` and `initdb`. Raises `Missing`."""
    return POSTGRES.ensure()


def rabbitmq_bin() -> Path:
    """Return the folder with `rabbitmq-server` itself, not Debian's wrapper. Raises `Missing`."""
    return RABBITMQ.ensure()


def pgbouncer_bin() -> Path:
    """Return the folder with `pgbouncer`, which only tests need. Raises `Missing`."""
    return PGBOUNCER.ensure()


def mariadb_bin() -> Path:
    """Return the folder with `mariadbd`, which only tests and benchmarks need. Raises `Missing`."""
    return MARIADB.ensure()


def chromium_bin() -> Path:
    """Return the folder with `chromium` and `chromedriver`, which only tests and screenshots need. Raises `Missing`."""
    return CHROMIUM.ensure()


def nginx_bin() -> Path:
    """Return the folder with `nginx`, which only the tests of the console need. Raises `Missing`."""
    return NGINX.ensure()


def jq_bin() -> Path:
    """Return the folder with `jq`, which only the tests of the guides need. Raises `Missing`."""
    return JQ.ensure()


def faketime_library() -> Path:
    """Return the path of libfaketime, with which tests set the clock of a process. Raises `Missing`."""
    return FAKETIME.ensure() / FAKETIME.programs[0]


def _daemon_folders() -> Iterator[Path]:
    yield Path("/usr/sbin")
    yield from map(Path, os.get_exec_path())


def _mariadb_folders() -> Iterator[Path]:
    yield Path("/usr/sbin")
    if program := shutil.which("mariadbd"):
        yield Path(program).resolve().parent


def _faketime_folders() -> Iterator[Path]:
    yield from Path("/usr/lib").glob("*/faketime")


def _postgres_folders() -> Iterator[Path]:
    if chosen := os.environ.get("ROTA_POSTGRES_BIN"):
        yield Path(chosen)
        return
    yield from sorted(
        Path("/usr/lib/postgresql").glob("*/bin"), key=lambda path: _number(path.parent.name), reverse=True
    )
    if config := shutil.which("pg_config"):
        found = subprocess.run([config, "--bindir"], capture_output=True, text=True, check=False)
        yield Path(found.stdout.strip() or ".")
    if server := shutil.which("postgres"):
        yield Path(server).resolve().parent


def _rabbitmq_folders() -> Iterator[Path]:
    if chosen := os.environ.get("ROTA_RABBITMQ_BIN"):
        yield Path(chosen)
        return
    yield Path("/usr/lib/rabbitmq/bin")
    server = shutil.which("rabbitmq-server")
    # Debian's /usr/sbin/rabbitmq-server is a wrapper that switches to the user rabbitmq.
    if server and (real := Path(server).resolve().parent) != Path("/usr/sbin"):
        yield real


POSTGRES = Product(
    "PostgreSQL", "postgresql", "ROTA_TEST_STORE=postgresql://...", ("postgres", "initdb"), _postgres_folders
)
RABBITMQ = Product(
    "RabbitMQ", "rabbitmq-server", "ROTA_TEST_BROKER=amqp://...", ("rabbitmq-server",), _rabbitmq_folders
)
PGBOUNCER = Product("PgBouncer", "pgbouncer", "", ("pgbouncer",), _daemon_folders)
MARIADB = Product("MariaDB", "mariadb-server", "", ("mariadbd",), _mariadb_folders)
CHROMIUM = Product("Chromium", "chromium-driver", "", ("chromium", "chromedriver"), lambda: iter([Path("/usr/bin")]))
NGINX = Product("nginx", "nginx-light", "", ("nginx",), _daemon_folders)
JQ = Product("jq", "jq", "", ("jq",), lambda: map(Path, os.get_exec_path()))
FAKETIME = Product("libfaketime", "libfaketime", "", ("libfaketime.so.1",), _faketime_folders)
PRODUCTS = (POSTGRES, RABBITMQ, MARIADB, PGBOUNCER, CHROMIUM, NGINX, JQ, FAKETIME)


def _number(version: str) -> int:
    return int(version) if version.isdigit() else 0


def debian(product: str, packages: list[str], setting: str) -> None:
    """Install Debian packages without starting their services. Raises `Missing` with the remedy if that is impossible."""
    command = f"apt-get install {' '.join(packages)}"
    remedy = f"run `{command}` as root" + (f", start a container engine, or set {setting}" if setting else "")
    if reason := _forbidden():
        raise Missing(f"{product} is missing: {remedy} ({reason})")
    print(f"installing {' '.join(packages)} ...", file=sys.stderr, flush=True)
    _apt(["update", "-qq"])  # ignore errors: the mirror that failed may not be needed
    if failure := _install(packages):
        raise Missing(f"{product} is missing: `{command}` failed ({failure}): {remedy}")


def forbidden_by_setting() -> str:
    """Return the reason if the user forbids installing servers."""
    return "ROTA_NO_INSTALL forbids installing it" if os.environ.get("ROTA_NO_INSTALL") else ""


def _forbidden() -> str:
    if reason := forbidden_by_setting():
        return reason
    if not shutil.which("apt-get"):
        return "this system has no apt-get"
    return "" if os.geteuid() == 0 else "only root can install it"


def _install(packages: list[str]) -> str:
    ours = not POLICY.exists()
    if ours:
        # Keep the packages from starting system services. Rota runs servers of its own.
        POLICY.write_text("#!/bin/sh\nexit 101\n", encoding="ascii")
        POLICY.chmod(0o755)
    try:
        return _apt(["install", "-y", "-qq", "--no-install-recommends", "-o", "DPkg::Lock::Timeout=120", *packages])
    finally:
        if ours:
            POLICY.unlink(missing_ok=True)


def _apt(arguments: list[str]) -> str:
    env = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
    done = subprocess.run(
        ["apt-get", *arguments], env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )
    if done.returncode == 0:
        return ""
    lines = (done.stderr or done.stdout).strip().splitlines() or [f"exit {done.returncode}"]
    return lines[-1]
