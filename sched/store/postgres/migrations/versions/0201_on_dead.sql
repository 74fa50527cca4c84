-- Stores the job that reports a death to the user's code. sched/model/on_dead.py has the same rules, and says why.
create function rota.react_to_death() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  moment constant timestamptz := clock_timestamp();
  rfc3339 constant text := 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"';
  tick constant text := to_char(new.scheduled_for at time zone 'utc', rfc3339);
  error constant jsonb := new.errors -> -1;
  its_app text;
  target jsonb;
  job uuid;
begin
  select h.app, h.options -> 'on_dead' -> 'own' into its_app, target from rota.handler h where h.name = new.handler
  order by exists (select from rota.served s where s.queue = new.queue and s.app = h.app) desc, h.seen_at desc limit 1;
  if not found then
    select h.app into its_app from rota.served s join rota.handler h on h.app = s.app where s.queue = new.queue
    order by h.seen_at desc limit 1;
  end if;
  if target is null then
    select h.options -> 'on_dead' -> 'app' into target from rota.handler h
    where h.app = its_app and h.options -> 'on_dead' ? 'app'
      and h.seen_at > (select max(seen_at) from rota.handler where app = its_app) - interval '10 s'
    order by h.seen_at desc limit 1;
  end if;
  if target is null then
    return null;
  end if;

  job := encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid())  -- a UUIDv7
    placing substring(int8send((extract(epoch from moment) * 1000)::bigint) from 3) from 1 for 6), 52, 1), 53, 1), 'hex');
  insert into rota.job (id, part, queue, handler, tenant, next_run_at, scheduled_for, created_at, args, policy)
  values (job, get_byte(uuid_send(job), 15) & 63, target ->> 'queue', target ->> 'handler', new.tenant, moment, moment, moment,
    jsonb_build_object(target ->> 'parameter', jsonb_build_object(
      'job_id', new.job_id, 'scheduled_for', tick, 'handler', new.handler, 'queue', new.queue, 'tenant', new.tenant, 'args', new.args,
      'reason', new.reason, 'died_at', to_char(new.died_at at time zone 'utc', rfc3339), 'attempts', new.attempt,
      'redrives', coalesce(jsonb_array_length(new.lineage), 0),
      'error_type', error -> 'type', 'error_message', error -> 'message', 'traceback', error -> 'traceback')),
    (select jsonb_object_agg(e.key, e.value)
     from jsonb_each(coalesce(new.policy, '{}') || jsonb_build_object('dead', concat(new.job_id, '@', tick))) e
     where e.key in ('dead', 'meta', 'trace')));
  perform pg_notify('rota_wake', floor(extract(epoch from moment))::bigint::text);
  return null;
end $$;

revoke execute on function rota.react_to_death from public;

create trigger on_dead after insert or update of fence on rota.dead for each row
when (new.policy is null or not new.policy ? 'dead') execute function rota.react_to_death();
