"""Cancel statements and end sessions in Postgres, as an operator, a timeout or a restart does.

A commit is too brief to hit from outside. So a deferred trigger lets some transactions signal their own session while they
commit. The client has the rows of its statement by then, and gets the error after them.
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

import psycopg

if TYPE_CHECKING:
    from collections.abc import Iterator

    from world import World

TABLES = ("rota.job", "rota.run")
"""Each submit, claim, begin and end changes one of these."""
FUNCTION = """
create or replace function public.interrupt() returns trigger language plpgsql as $$
declare dice integer := abs(hashtext(pg_current_xact_id()::text) % 100);
begin
  if dice < 15 then
    perform pg_cancel_backend(pg_backend_pid()), pg_sleep(1);
  elsif dice < 20 then
    perform pg_terminate_backend(pg_backend_pid()), pg_sleep(1);
  end if;
  return null;
end $$"""
TRIGGER = """
create constraint trigger interrupt after insert or update or delete on {0} deferrable initially deferred
for each row execute function public.interrupt()"""
OTHERS = """
select count(*) filter (where case when state = 'active' and random() < 0.8 then pg_cancel_backend(pid)
                                   when random() < 0.02 then pg_terminate_backend(pid) end)
from pg_stat_activity where datname = current_database() and backend_type = 'client backend' and pid <> pg_backend_pid()
"""


@contextmanager
def failing_commits(world: World) -> Iterator[None]:
    """Lets a fifth of the commits fail during the block.

    The function goes afterwards, because workers commit in another way if the database has one.
    """
    _change(world, FUNCTION)
    for table in TABLES:
        _change(world, f"drop trigger if exists interrupt on {table}; {TRIGGER.format(table)}")
    try:
        yield
    finally:
        for table in TABLES:
            _change(world, f"drop trigger if exists interrupt on {table}")
        _change(world, "drop function if exists public.interrupt")


def signal_sessions(world: World) -> int:
    """Cancels most running statements, and ends a few sessions in any state. Returns their number."""
    count: int = world.database.rows(OTHERS)[0][0]
    return count


def _change(world: World, statements: str) -> None:
    """Waits only briefly for a table's lock, and tries again. A frozen node may keep it, and all others would queue."""
    while not world.stopping.is_set():
        try:
            with psycopg.connect(world.database.url, options="-c lock_timeout=100") as connection:
                connection.execute(statements)
        except psycopg.OperationalError:
            world.stopping.wait(0.1)
        else:
            return
