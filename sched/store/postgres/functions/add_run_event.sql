-- Adds an event (see the table `event`). It runs with the rights of the owner, because clients and workers need none on that table.
create or replace function rota.add_run_event() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
  insert into rota.event (type, job_id, scheduled_for, queue, handler, tenant, attempts, reason)
  values (tg_argv[0], new.job_id, new.scheduled_for, new.queue, new.handler, new.tenant, new.attempt, left(case tg_argv[0]
    when 'run.failed' then concat_ws(': ', new.errors -> -1 ->> 'type', new.errors -> -1 ->> 'message')
    when 'run.redriven' then 'redriven by ' || (new.lineage -> -1 ->> 'by') end, 2000));
  return null;
end $$;

revoke execute on function rota.add_run_event from public;
