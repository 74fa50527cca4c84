-- Stores the clean-up of a cancelled run. sched/model/on_cancel.py has the same rules, and says why.
-- History has neither the policy nor the schedule. This function is STABLE, so it still sees the row that its statement has deleted.
create or replace function rota.react_to_cancel() returns trigger language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
declare
  rfc3339 constant text := 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"';
  kind constant text := concat(' ', new.queue, '/', new.handler, ' ');
  without constant text := coalesce(current_setting('rota.without_on_cancel', true), '');
  target jsonb;
  former record;
  began boolean;
  tick text;
  ended text;
begin
  if strpos(without, kind) > 0 then  -- a transaction that cancels many jobs looks up each handler only once
    return null;
  end if;
  target := rota.reaction(new.handler, new.queue, 'own_cancel', 'app_cancel');
  if target is null then
    perform set_config('rota.without_on_cancel', without || kind, true);
    return null;
  elsif new.claimed_at is null then
    select policy, reported_death, reported_handler, schedule into former from rota.job where id = new.job_id;
  else
    select policy, reported_death, reported_handler, null::jsonb as schedule into former from rota.run
    where job_id = new.job_id and scheduled_for = new.scheduled_for;
  end if;
  began := new.begun_at is not null or new.lineage is not null
    or exists (select from rota.step where job_id = new.job_id and scheduled_for = new.scheduled_for);
  if former.schedule is not null or former.policy ? 'after_cancel' or new.outcome = 'expired' and not began then
    return null;
  end if;
  tick := to_char(new.scheduled_for at time zone 'utc', rfc3339);
  ended := to_char(new.ended_at at time zone 'utc', rfc3339);
  perform rota.add_reaction(
    overlay(overlay(left(encode(sha256(convert_to(concat(new.job_id, '@', tick, ' ', ended), 'UTF8')), 'hex'), 32)
      placing '7' from 13) placing '8' from 17)::uuid,
    target, jsonb_build_object(
      'job_id', new.job_id, 'scheduled_for', tick, 'handler', new.handler, 'queue', new.queue, 'tenant', new.tenant, 'args', new.args,
      'reason', coalesce(new.reason, new.outcome), 'cancelled_at', ended, 'began', began, 'expired', new.outcome = 'expired'),
    former.policy,
    jsonb_build_object('clean_up', true, 'after_cancel', true, 'dead', former.reported_death, 'dead_handler', former.reported_handler,
      'after_alert', former.policy -> 'after_alert'),
    new.json_order);
  perform rota.notify_at_commit(concat('@j ', extract(epoch from new.ended_at), ' ', target ->> 'queue'));  -- this may be a user's transaction
  return null;
end $$;

revoke execute on function rota.react_to_cancel from public;

create or replace trigger on_cancel after insert on rota.history for each row
when (new.outcome in ('cancelled', 'expired')) execute function rota.react_to_cancel();
