"""The default right: every sender may submit jobs without a tenant. A store that has any right does not get it."""

from __future__ import annotations

import logging

import sqlalchemy as sa
from alembic import op

revision = "0003"
down_revision = "0002"

_RIGHT = {"id": "277825e5a6aed6cf14e59df6be2a71cd47c5", "username": "*", "action": "submit", "tenant": ""}
_ACCESS = sa.table("rota_access", *(sa.column(name) for name in _RIGHT))


def upgrade() -> None:
    connection = op.get_bind()
    if connection.execute(sa.select(_ACCESS.c.id)).first() is None:
        connection.execute(sa.insert(_ACCESS).values(_RIGHT))
        logging.getLogger("rota.migrate").warning(
            "every AMQP sender may now submit jobs without a tenant: `rota access list` shows this right, and you can revoke it"
        )
