alter table rota.step add column turn integer, add column after_turn integer, add column call_of text, add column error text,
  add column attempts integer, add column checkpoint text;

create or replace function rota.wake_for_signal() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  moment timestamptz;
begin
  perform from rota.job where id = new.job_id and new.scheduled_for is null for key share;
  perform from rota.dead where job_id = new.job_id and coalesce(scheduled_for = new.scheduled_for, true) for key share;
  perform from rota.run where job_id = new.job_id and coalesce(scheduled_for = new.scheduled_for, true) for no key update;
  if current_setting('session_replication_role') <> 'replica' and (exists (select from rota.replaced_job where job_id = new.job_id) or not exists (
    select from rota.job where id = new.job_id and new.scheduled_for is null
    union all select from rota.run where job_id = new.job_id and coalesce(scheduled_for = new.scheduled_for, true)
    union all select from rota.dead where job_id = new.job_id and coalesce(scheduled_for = new.scheduled_for, true)
  )) then
    raise exception using errcode = 'object_not_in_prerequisite_state', message = concat('job ', new.job_id,
      ' was replaced or has ended before this commit, so nothing would receive signal ', quote_literal(new.signal_name), ': see `rota show`');
  end if;
  moment := clock_timestamp();
  update rota.run r set retry_at = moment, ready_at = moment, claimed_at = moment, due_at = moment
  where r.job_id = new.job_id and coalesce(r.scheduled_for = new.scheduled_for, true) and r.claimed_at = r.retry_at and r.retry_at > moment
    and exists (select from rota.step s
      where s.job_id = r.job_id and s.scheduled_for = r.scheduled_for and s.ended_at is null and new.signal_name = any(s.signals));
  if found then
    perform rota.notify_at_commit(floor(extract(epoch from moment))::bigint::text);
  end if;
  return null;
end $$;

alter table rota.signal enable always trigger wake_for_signal;
