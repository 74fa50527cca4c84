-- Stores the jobs that report a death to the user's code. sched/model/on_dead.py has the same rules, and says why.
create or replace function rota.react_to_death() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  moment constant timestamptz := clock_timestamp();
  rfc3339 constant text := 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"';
  tick constant text := to_char(new.scheduled_for at time zone 'utc', rfc3339);
  error constant jsonb := new.errors -> -1;
  own constant jsonb := rota.reaction(new.handler, new.queue, 'own', null);
  alert constant jsonb := rota.reaction(new.handler, new.queue, null, 'app');
  earlier constant text[] := regexp_match(new.reported_death, '^([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})@([0-9T:.-]{26}Z)$');
  follows boolean;
  target jsonb;
begin
  if own is null and alert is null then
    return null;
  end if;
  follows := new.reported_death is not null and (earlier is null
    or exists (select from rota.run where job_id = earlier[1]::uuid and scheduled_for = earlier[2]::timestamptz)
    or exists (select from rota.dead where job_id = earlier[1]::uuid and scheduled_for = earlier[2]::timestamptz)
    or exists (select from rota.history where job_id = earlier[1]::uuid and scheduled_for = earlier[2]::timestamptz
      and outcome <> 'succeeded'));
  for target in select own where own is not null and not follows
      union select alert where alert ->> 'handler' <> new.handler and not (follows and coalesce(new.policy ? 'after_alert', false)) loop
    perform rota.add_reaction(
      encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid())  -- a UUIDv7
        placing substring(int8send((extract(epoch from moment) * 1000)::bigint) from 3) from 1 for 6), 52, 1), 53, 1), 'hex')::uuid,
      target, jsonb_build_object(
        'job_id', new.job_id, 'scheduled_for', tick, 'handler', new.handler, 'queue', new.queue, 'tenant', new.tenant, 'args', new.args,
        'reason', new.reason, 'died_at', to_char(new.died_at at time zone 'utc', rfc3339), 'attempts', new.attempt,
        'redrives', coalesce(jsonb_array_length(new.lineage), 0),
        'error_type', error -> 'type', 'error_message', error -> 'message', 'traceback', error -> 'traceback')
        || jsonb_strip_nulls(jsonb_build_object('log', error -> 'log')),
      new.policy,
      jsonb_build_object('dead', concat(new.job_id, '@', tick), 'dead_handler', new.handler, 'after_alert', nullif(target = alert, false)),
      new.json_order);
  end loop;
  perform pg_notify('rota_wake', floor(extract(epoch from moment))::bigint::text);
  return null;
end $$;

revoke execute on function rota.react_to_death from public;

create or replace trigger on_dead after insert or update of fence on rota.dead for each row execute function rota.react_to_death();
