-- Adds an event (see the table `event`). It runs with the rights of the owner, because clients and workers need none on that table.
create or replace function rota.add_queue_event() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
  insert into rota.event (type, queue, reason)
  values (tg_argv[0], new.name,
    case when new.paused then (
      select left(concat_ws(': ', 'paused by ' || p.paused_by, p.paused_reason), 2000)
      from rota.pause p where p.kind = 'limit' and p.target = 'queue:' || new.name) end);
  return null;
end $$;

revoke execute on function rota.add_queue_event from public;
