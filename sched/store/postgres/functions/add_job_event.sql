-- Adds an event (see the table `event`). It runs with the rights of the owner, because clients and workers need none on that table.
create or replace function rota.add_job_event() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
  insert into rota.event (type, job_id, scheduled_for, name, queue, handler, tenant, reason)
  values (tg_argv[0], new.id, new.scheduled_for, new.name, new.queue, new.handler, new.tenant,
    case when tg_argv[0] = 'job.paused' then (
      select left(concat_ws(': ', 'paused by ' || p.paused_by, p.paused_reason), 2000)
      from rota.pause p where p.kind = 'job' and p.target = new.id::text) end);
  return null;
end $$;

revoke execute on function rota.add_job_event from public;
