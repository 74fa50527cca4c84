"""Moves job keys and names to the tenant of their job. Each step can be repeated, because MariaDB and MySQL commit halfway."""

import json

import sqlalchemy as sa
from alembic import op

revision = "0030"
down_revision = "0029"

_NAME = "rota_job_name"
_JOB = sa.table("rota_job", sa.column("id"), sa.column("tenant"))
_RUN = sa.table("rota_run", sa.column("job_id"), sa.column("tenant"))


def upgrade() -> None:
    _scope_names()
    for name in ("key", "key_runner", "former_key", "former_name", "applied_schedule"):
        if "tenant" not in _columns(f"rota_{name}"):
            with op.batch_alter_table(f"rota_{name}") as table:
                table.alter_column("id", type_=sa.String(150), existing_type=sa.String(36), existing_nullable=False)
                table.add_column(sa.Column("tenant", sa.String(110)))
    _move_keys()
    for name in ("key_runner", "former_key", "former_name"):
        rows = _table(name, "job_id")
        tenant = _tenant_of(rows.c.job_id)
        moved = rows.update().where(rows.c.tenant.is_(None), tenant.is_not(None))
        op.execute(moved.values(id=rows.c.id + tenant, tenant=tenant))
    _move_memories(op.get_bind())


def _columns(table: str) -> set[str]:
    return {each["name"] for each in sa.inspect(op.get_bind()).get_columns(table)}


def _table(name: str, *columns: str) -> sa.TableClause:
    return sa.table(f"rota_{name}", *(sa.column(each, sa.Text()) for each in ("id", "tenant", *columns)))


def _tenant_of(job_id: object) -> sa.ColumnElement[str]:
    stored = sa.select(_JOB.c.tenant).where(_JOB.c.id == job_id).correlate_except(_JOB)
    claimed = sa.select(_RUN.c.tenant).where(_RUN.c.job_id == job_id).correlate_except(_RUN).limit(1)
    return sa.func.coalesce(stored.scalar_subquery(), claimed.scalar_subquery(), type_=sa.Text())


def _scope_names() -> None:
    if "name_scope" not in _columns("rota_job"):
        op.add_column("rota_job", sa.Column("name_scope", sa.String(110)))
    op.execute("update rota_job set name_scope = coalesce(tenant, '') where name is not null")
    unique = {
        each["name"]: each["column_names"] for each in sa.inspect(op.get_bind()).get_unique_constraints("rota_job")
    }
    if unique.get(_NAME) != ["name", "name_scope"]:
        with op.batch_alter_table("rota_job") as table:
            if _NAME in unique:
                table.drop_constraint(_NAME, type_="unique")
            table.create_unique_constraint(_NAME, ["name", "name_scope"])


def _move_keys() -> None:
    """Copies each key of a tenant, and turns the former row into its guard. The receipts of runs stay as they are."""
    key = _table("key", "job_id", "request", "until")
    tenant, copy = _tenant_of(key.c.job_id), key.alias("known")
    moves = (key.c.tenant.is_(None), tenant.is_not(None), ~key.c.request.startswith("@"))
    rows = sa.select(key.c.id + tenant, tenant, key.c.job_id, key.c.request, key.c.until)
    op.execute(
        key.insert().from_select([*key.c], rows.where(*moves, ~sa.exists().where(copy.c.id == key.c.id + tenant)))
    )
    op.execute(key.update().where(*moves).values(job_id="", request=""))


def _move_memories(connection: sa.Connection) -> None:
    """Only the memory of an upsert moves, whose app is the empty text. Those of declared schedules belong to their app."""
    applied = _table("applied_schedule", "memories")
    old = sa.select(applied.c.id, applied.c.memories).where(applied.c.tenant.is_(None))
    for id_, text in connection.execute(old.where(applied.c.memories.contains('"":'))).all():
        memories = json.loads(text)
        own = memories.pop("", {})
        if own.get("job") and (tenant := connection.scalar(sa.select(_tenant_of(own["job"])))):
            op.execute(applied.delete().where(applied.c.id == id_ + tenant))
            op.execute(applied.insert().values(id=id_ + tenant, tenant=tenant, memories=json.dumps({"": own})))
            rest = applied.update().values(memories=json.dumps(memories)) if memories else applied.delete()
            op.execute(rest.where(applied.c.id == id_))
