"""Install, start and stop Postgres and RabbitMQ for development.

The package uses only the standard library and runs with the system's Python, since the set-up needs it before `.venv` exists.

A `Postgres` or `RabbitMQ` object stands for one server in one folder, on private ports of 127.0.0.1. The server's ports, pid
and start time are stored in `instance.json` in that folder. Other processes can therefore find the server, `start()` is
idempotent, and a stale pid is recognized after a reboot. `Services` has the servers that a checkout shares.
"""

from servers.errors import Missing, NotReady
from servers.mariadb import MariaDB
from servers.pgbouncer import PgBouncer
from servers.postgres import Postgres
from servers.rabbitmq import RabbitMQ
from servers.services import Services

__all__ = ["MariaDB", "Missing", "NotReady", "PgBouncer", "Postgres", "RabbitMQ", "Services"]
