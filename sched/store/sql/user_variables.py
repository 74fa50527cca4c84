"""Keeps the user variables of one run, such as `@total` in MariaDB and MySQL, from leaking to the other runs of its group.

The `ctx.write` statements of several runs can share one transaction, and neither server can reset a session inside a
transaction. MariaDB lists the variables, so a run that sets one fails its group, and then commits alone.

MySQL lists them only in its performance schema, which can be off, and needs a grant. So after each run, Rota restores
every variable that the writes, the triggers and the routines name.
"""

import re
from collections.abc import Sequence

from rota.sched.model.sql_text import SqlText
from rota.sched.store.user_writes import Write, execute, execute_each
lazy import sqlalchemy as sa

_NAME = re.compile(r"""(?<!@)@(?:([\w.$]{1,64})|(?=['"`]([^'"`\\\0]{0,63}[^'"`\\\0\s])['"`]))""")
_STORED = """select action_statement from information_schema.triggers where trigger_schema <> 'sys'
union all select routine_definition from information_schema.routines where routine_schema <> 'sys'"""


def _write(text: str) -> Write:
    return Write(SqlText(text, (text,), ()), ())


FAIL_IF_SET = _write(
    "select (select 1 union all select 1 from information_schema.user_variables where variable_value is not null)"
)
RESTORE = _write("do 0")
"""A marker between the writes of two runs. `execute_restoring` restores the variables in its place."""


def execute_restoring(connection: sa.Connection, writes: Sequence[Write]) -> None:
    """Executes writes in order.

    At each RESTORE, resets the variables to their values from before the first write. Raises WriteFailed.
    """
    texts = {write.text or write.statement.text for write in writes}
    texts.update(filter(None, connection.exec_driver_sql(_STORED).scalars()))
    names = sorted({plain or in_quotes for text in texts for plain, in_quotes in _NAME.findall(text)})
    pairs = [(f"@`{name}`", f"@rota_kept_{n}") for n, name in enumerate(names)]
    if pairs:
        execute(connection, _write("set " + ", ".join(f"{kept} = {own}" for own, kept in pairs)))
    restore = [_write("set " + ", ".join(f"{own} = {kept}" for own, kept in pairs))] if pairs else []
    for position, write in enumerate(writes):
        execute_each(connection, restore if write is RESTORE else [write], position)
