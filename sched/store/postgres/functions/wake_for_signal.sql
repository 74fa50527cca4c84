-- Wakes the run that waits for a signal. This runs at the commit, so a sender's open transaction blocks no run. It
-- locks the job's rows in `job`, `dead` and `run`. Otherwise the run could check for the signal and go to sleep before
-- the commit is visible. If the job has ended or was replaced by now, the commit fails. A replica session skips
-- that check, because it also copies old signals, and an error would stop a replication.
create or replace function rota.wake_for_signal() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  moment timestamptz;
  woken text;
begin
  perform from rota.job where id = new.job_id and new.scheduled_for is null for key share;
  perform from rota.dead where job_id = new.job_id and coalesce(scheduled_for = new.scheduled_for, true) for key share;
  perform from rota.run where job_id = new.job_id and coalesce(scheduled_for = new.scheduled_for, true) for no key update;
  if current_setting('session_replication_role') <> 'replica' and (exists (select from rota.replaced_job where job_id = new.job_id) or not exists (
    select from rota.job where id = new.job_id and new.scheduled_for is null
    union all select from rota.run where job_id = new.job_id and coalesce(scheduled_for = new.scheduled_for, true)
    union all select from rota.dead where job_id = new.job_id and coalesce(scheduled_for = new.scheduled_for, true)
  )) then
    if new.follows then  -- a scheduler passes it on, also if the job was cancelled
      update rota.signal set sent_at = clock_timestamp() where job_id = new.job_id and key = new.key;
      return null;
    end if;
    raise exception using errcode = 'object_not_in_prerequisite_state', message = concat('job ', new.job_id,
      ' was replaced or has ended before this commit, so nothing would receive signal ', quote_literal(new.signal_name), ': see `rota show`');
  end if;
  moment := clock_timestamp();
  for woken in update rota.run r set waits_for = 'time', retry_at = moment, ready_at = moment, due_at = moment
  where r.job_id = new.job_id and coalesce(r.scheduled_for = new.scheduled_for, true)
    and r.state = 'sleeping' and (r.retry_at > moment) is not false
    and exists (select from rota.step s
      where s.job_id = r.job_id and s.scheduled_for = r.scheduled_for and s.ended_at is null and new.signal_name = any(s.signals))
    returning r.queue
  loop
    perform rota.notify_at_commit(concat('@r ', extract(epoch from moment), ' ', woken));
  end loop;
  return null;
end $$;

revoke execute on function rota.wake_for_signal from public;

drop trigger if exists wake_for_signal on rota.signal;  -- Postgres cannot replace a constraint trigger
create constraint trigger wake_for_signal after insert on rota.signal deferrable initially deferred
for each row execute function rota.wake_for_signal();

alter table rota.signal enable always trigger wake_for_signal;  -- also for a sender in a replica session
