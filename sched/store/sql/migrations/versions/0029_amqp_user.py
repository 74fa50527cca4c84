"""Says whose rights these are. Clients before 0.8 use the former name, so they now fail before they store a right."""

import sqlalchemy as sa
from alembic import op

revision = "0029"
down_revision = "0028"


def upgrade() -> None:
    columns = sa.inspect(op.get_bind()).get_columns("rota_access")  # an earlier try may have failed halfway
    if "username" in {each["name"] for each in columns}:
        op.execute("alter table rota_access rename column username to amqp_user")
