-- Adds an event (see the table `event`). It runs with the rights of the owner, because clients and workers need none on that table.
create or replace function rota.add_history_event() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
  insert into rota.event (type, job_id, scheduled_for, queue, handler, tenant, attempts, reason)
  values (tg_argv[0], new.job_id, new.scheduled_for, new.queue, new.handler, new.tenant, new.attempt, left(new.reason, 2000));
  return null;
end $$;

revoke execute on function rota.add_history_event from public;

-- Deaths are rare, so this event is always on. A tick that dies twice without a redrive, as after a restore, updates its row.
create or replace trigger "run.dead" after insert or update of fence on rota.dead for each row execute function rota.add_history_event('run.dead');
