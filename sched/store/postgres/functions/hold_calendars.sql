-- Reads calendars, and keeps them from being deleted until the transaction ends. They can still be changed. The lock needs the right
-- to update the table, which a role that only submits does not have.
create or replace function rota.hold_calendars(names text[]) returns setof rota.calendar language sql security definer
set search_path = pg_catalog, pg_temp as $$
  select * from rota.calendar where name = any(names) order by name for key share
$$;

grant execute on function rota.hold_calendars to public;
