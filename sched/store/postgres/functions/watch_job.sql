-- Stores the watch of a new job that has a deadline, as `new_watch` in sched/model/deadlines.py does. A run that has turned back into a
-- job has `changes`, and has had its watch.
create or replace function rota.watch_job() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  deadline constant text := new.policy ->> 'deadline';
begin
  insert into rota.watch (job_id, extra, policy, since, low_at, due_at)
  values (new.id, '', new.policy::text, new.created_at, least(new.created_at, new.scheduled_for),
    case jsonb_typeof(new.policy -> 'deadline')
      when 'number' then least(new.scheduled_for + make_interval(secs => deadline::float8), '9999-12-31 00:00+00')
      when 'string' then deadline::timestamptz
      else new.created_at end)
  on conflict do nothing;
  return null;
end $$;

revoke execute on function rota.watch_job from public;

create or replace trigger watched after insert on rota.job for each row when (new.policy ? 'deadline' and new.changes is null)
execute function rota.watch_job();
