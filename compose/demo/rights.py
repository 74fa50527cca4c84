"""Give the nodes of compose.yaml the rights of docs/guides/permissions.md.

rights.py create    as the administrator: create the Postgres roles and the RabbitMQ user
rights.py grant     as the owner, after each `rota migrate`: run the grants of the workers
"""

import os
import sys
from urllib.parse import quote

import psycopg
from psycopg import sql
from servers.management import Management

GRANTS = """
grant usage on schema rota to rota_worker;
grant select, insert, update, delete on all tables in schema rota to rota_worker;
grant usage on all sequences in schema rota to rota_worker;
revoke insert, update, delete on rota.access, rota.migration, rota.store from rota_worker;
"""
PERMISSIONS = {
    "configure": r"^(rota\.|amq\.gen-).*$",
    "write": r"^(rota\..*|amq\.gen-.*|amq\.default)$",
    "read": r"^(rota\.|amq\.gen-).*$",
}


def create(db: psycopg.Connection) -> None:
    """Create the roles and the user, or update their passwords."""
    for role in ("rota_owner", "rota_worker"):
        if not db.execute("select 1 from pg_roles where rolname = %s", [role]).fetchone():
            db.execute(sql.SQL("create role {} login").format(sql.Identifier(role)))
        password = os.environ[f"{role.upper()}_PASSWORD"]
        db.execute(sql.SQL("alter role {} password {}").format(sql.Identifier(role), password))
    db.execute("grant create on database rota to rota_owner")
    db.execute("grant create on schema public to rota_owner")  # for the tables of the demo app
    if os.environ.get("ROTA_BROKER") == "store":
        return
    broker = Management(f"amqp://rota:{quote(os.environ['ROTA_RABBITMQ_PASSWORD'], safe='')}@rabbitmq")
    broker.request("PUT", "/api/users/rota_member", {"password": os.environ["ROTA_MEMBER_PASSWORD"], "tags": ""})
    broker.request("PUT", "/api/permissions/%2F/rota_member", PERMISSIONS)


def grant(db: psycopg.Connection) -> None:
    """Let the workers use the tables of Rota and of the demo app."""
    db.execute(GRANTS)
    db.execute("grant select, insert on demo_effect, demo_plain, demo_seen, demo_part to rota_worker")


def connect(url: str) -> psycopg.Connection:
    """The administrator of a volume from version 0.3.0 or earlier is named rota."""
    try:
        return psycopg.connect(url)
    except psycopg.OperationalError as error:
        if '"admin"' not in str(error):
            raise
    return psycopg.connect(url, user="rota")


if __name__ == "__main__":
    with connect(os.environ["ROTA_STORE"]) as connection:
        {"create": create, "grant": grant}[sys.argv[1]](connection)
