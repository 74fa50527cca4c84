alter table rota.job add column key_order text;
alter table rota.run add column key_order text;
alter table rota.dead add column key_order text;
alter table rota.history add column key_order text, add column result_order text;
alter table rota.need add column result_order text;
alter table rota.run_checkpoint add column key_order text;
alter table rota.signal add column key_order text;

create or replace function rota.react_to_death() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  moment constant timestamptz := clock_timestamp();
  rfc3339 constant text := 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"';
  tick constant text := to_char(new.scheduled_for at time zone 'utc', rfc3339);
  error constant jsonb := new.errors -> -1;
  its_app text;
  target jsonb;
  job uuid;
  earlier constant text[] := regexp_match(new.reported_death, '^([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})@([0-9T:.-]{26}Z)$');
begin
  if new.reported_death is not null and (earlier is null
      or exists (select from rota.run where job_id = earlier[1]::uuid and scheduled_for = earlier[2]::timestamptz)
      or exists (select from rota.dead where job_id = earlier[1]::uuid and scheduled_for = earlier[2]::timestamptz)
      or exists (select from rota.history where job_id = earlier[1]::uuid and scheduled_for = earlier[2]::timestamptz
        and outcome <> 'succeeded')) then
    return null;
  end if;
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
  insert into rota.job (id, part, queue, handler, tenant, next_run_at, scheduled_for, created_at, args, policy, reported_death, reported_handler,
    key_order)
  values (job, get_byte(uuid_send(job), 15) & 63, target ->> 'queue', target ->> 'handler', new.tenant, moment, moment, moment,
    jsonb_build_object(target ->> 'parameter', jsonb_build_object(
      'job_id', new.job_id, 'scheduled_for', tick, 'handler', new.handler, 'queue', new.queue, 'tenant', new.tenant, 'args', new.args,
      'reason', new.reason, 'died_at', to_char(new.died_at at time zone 'utc', rfc3339), 'attempts', new.attempt,
      'redrives', coalesce(jsonb_array_length(new.lineage), 0),
      'error_type', error -> 'type', 'error_message', error -> 'message', 'traceback', error -> 'traceback')
      || jsonb_strip_nulls(jsonb_build_object('log', error -> 'log'))),
    (select jsonb_object_agg(e.key, e.value) from jsonb_each(new.policy) e where e.key in ('meta', 'trace')),
    concat(new.job_id, '@', tick), new.handler, new.key_order);
  perform pg_notify('rota_wake', floor(extract(epoch from moment))::bigint::text);
  return null;
end $$;

-- Members of 0.6 leave out the new last parameter.
drop function rota.add_signal;
create function rota.add_signal(job uuid, tick timestamptz, name text, given jsonb, own_key text, sender text,
  its_start text default null, is_founder boolean default false, its_order text default null) returns text language plpgsql as $$
declare
  verdict text;
begin
  loop
    select case
      when g.key is not null then
        case when (g.signal_name, g.value) = (add_signal.name, given) and coalesce(g.scheduled_for = tick, true) then 'duplicate' else 'conflict' end
      when tick is null and (j.schedule is not null or r.n > 1) then 'schedule'
      when r.n = 0 and (tick is not null or j.id is null) then
        case when exists (select from rota.history h where h.job_id = job and coalesce(h.scheduled_for = tick, true)) then 'ended' else 'unknown' end
      when (select count(*) from rota.signal o where o.job_id = job) >= 10000 then 'full' end
    into verdict
    from (select count(*) as n from (
      select from rota.run where job_id = job and coalesce(scheduled_for = tick, true)
      union all select from rota.dead where job_id = job and coalesce(scheduled_for = tick, true)) x) r
    left join rota.job j on j.id = job
    left join rota.signal g on g.job_id = job and g.key = own_key;
    if verdict is not null then
      return verdict;
    end if;
    insert into rota.signal (job_id, key, scheduled_for, signal_name, value, sent_by, start, follows, founder, key_order)
    values (job, own_key, tick, add_signal.name, given, sender, its_start, its_start is not null, is_founder, its_order) on conflict do nothing;
    if found then
      return 'sent';
    end if;
  end loop;
end $$;
grant execute on function rota.add_signal to public;
