SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
CREATE SCHEMA rota;
CREATE FUNCTION rota.add_history_event() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
begin
  insert into rota.event (type, job_id, scheduled_for, queue, handler, tenant, attempts, reason)
  values (tg_argv[0], new.job_id, new.scheduled_for, new.queue, new.handler, new.tenant, new.attempt, left(new.reason, 2000));
  return null;
end $$;
CREATE FUNCTION rota.add_job_end() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
begin
  insert into rota.job_end (job_id) select job_id from rota.recipient where job_id = new.job_id limit 1;
  return null;
end $$;
CREATE FUNCTION rota.add_job_event() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
begin
  insert into rota.event (type, job_id, scheduled_for, name, queue, handler, tenant, reason)
  values (tg_argv[0], new.id, new.scheduled_for, new.name, new.queue, new.handler, new.tenant,
    case when tg_argv[0] = 'job.paused' then (
      select left(concat_ws(': ', 'paused by ' || p.paused_by, p.paused_reason), 2000)
      from rota.pause p where p.kind = 'job' and p.target = new.id::text) end);
  return null;
end $$;
CREATE FUNCTION rota.add_queue_event() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
begin
  insert into rota.event (type, queue, reason)
  values (tg_argv[0], new.name,
    case when new.paused then (
      select left(concat_ws(': ', 'paused by ' || p.paused_by, p.paused_reason), 2000)
      from rota.pause p where p.kind = 'limit' and p.target = 'queue:' || new.name) end);
  return null;
end $$;
CREATE FUNCTION rota.add_reaction(job uuid, target jsonb, facts jsonb, its_policy jsonb, own_policy jsonb, its_order text) RETURNS void
    LANGUAGE plpgsql
    AS $_$
declare
  moment constant timestamptz := clock_timestamp();
  priority constant jsonb := coalesce(target -> 'priority', its_policy -> 'priority');
  of_handler constant jsonb := jsonb_build_object(
    'priority', case when priority::text ~ '^[1-9]$' then priority end, 'deadline', target -> 'deadline');
begin
  insert into rota.job (id, part, queue, handler, tenant, next_run_at, scheduled_for, created_at, args, policy, json_order)
  values (job, get_byte(uuid_send(job), 15) & 63, target ->> 'queue', target ->> 'handler', facts ->> 'tenant', moment, moment, moment,
    jsonb_build_object(target ->> 'parameter', facts),
    jsonb_strip_nulls(of_handler || own_policy) || coalesce((select jsonb_object_agg(e.key, e.value) from jsonb_each(its_policy) e where e.key in ('meta', 'trace')), '{}'),
    its_order);
end $_$;
CREATE FUNCTION rota.add_run_event() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
begin
  insert into rota.event (type, job_id, scheduled_for, queue, handler, tenant, attempts, reason)
  values (tg_argv[0], new.job_id, new.scheduled_for, new.queue, new.handler, new.tenant, new.attempt, left(case tg_argv[0]
    when 'run.failed' then concat_ws(': ', new.errors -> -1 ->> 'type', new.errors -> -1 ->> 'message')
    when 'run.redriven' then 'redriven by ' || (new.lineage -> -1 ->> 'by') end, 2000));
  return null;
end $$;
CREATE FUNCTION rota.canonical_json(value jsonb) RETURNS text
    LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE
    AS $$
begin
  return case jsonb_typeof(value)
    when 'object' then (
      select concat('{', string_agg(concat(to_json(e.key), ':', rota.canonical_json(e.value)), ',' order by e.key collate "C"), '}')
      from jsonb_each(value) e)
    when 'array' then (
      select concat('[', string_agg(rota.canonical_json(e.value), ',' order by e.n), ']')
      from jsonb_array_elements(value) with ordinality e(value, n))
    else value::text end;
end $$;
CREATE FUNCTION rota.check_key_tenant(key text, tenant text) RETURNS void
    LANGUAGE plpgsql
    AS $$
begin
  if rota.key_is_crossed('', key, tenant) then
    raise exception using errcode = 'unique_violation', message = concat('key ', quote_literal(key), case when tenant is null
      then ' is in use with a tenant, but this submit has none: give its tenant'
      else concat(' is in use without a tenant, but this submit has tenant ', quote_literal(tenant), ': leave the tenant out') end,
      ', or use another key');
  end if;
end $$;
CREATE FUNCTION rota.claim_name(name text, tenant text) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_variable
begin
  if exists (select from rota.job j where j.name = name and coalesce(j.tenant, '') in ('', coalesce(tenant, ''))) then
    return false;
  end if;
  insert into rota.key (scope, key, request, until)
  values ('names of schedules', encode(sha256(convert_to(name, 'UTF8')), 'hex'), '', clock_timestamp())
  on conflict on constraint key_pkey do update set until = excluded.until;
  if tenant is null then
    return not exists (select from rota.job j where j.name = name);
  end if;
  return not exists (select from rota.job j where j.name = name and coalesce(j.tenant, '') = '');
end $$;
CREATE FUNCTION rota.end_in_line() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
begin
  if not rota.leave_line(new.job_id, tg_argv[0] = 'dead') then
    return null;
  elsif tg_table_name <> 'dead' then
    if new.outcome <> 'succeeded' or new.fence is null then  -- this may be a user's transaction
      perform rota.notify_at_commit(concat('@o ', extract(epoch from clock_timestamp()), ' '));
      return null;
    end if;
  end if;
  perform pg_notify('rota_wake', '@o* 0 ');
  return null;
end $$;
CREATE FUNCTION rota.guard_key(scope text, key text, tenant text) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
begin
  insert into rota.key as k (scope, key, request, until)
  values (guard_key.scope, guard_key.key, '', clock_timestamp() + interval '604800 s')
  on conflict on constraint key_pkey do update set job_id = null, request = '', until = excluded.until
    where case when k.job_id is null then not rota.key_is_taken(k.scope, k.key, guard_key.tenant)
      else k.until < clock_timestamp() and not rota.key_lives(k.job_id, k.until) end;
  return found;
end $$;


SET default_tablespace = '';

SET default_table_access_method = heap;
CREATE TABLE rota.calendar (
    name text NOT NULL,
    definition text NOT NULL
);
CREATE FUNCTION rota.hold_calendars(names text[]) RETURNS SETOF rota.calendar
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
  select * from rota.calendar where name = any(names) order by name for key share
$$;
CREATE FUNCTION rota.is_called_off(job uuid) RETURNS boolean
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    AS $$
begin
  return exists (select from rota.replaced_job where job_id = job) or exists (select from rota.cancelled_run where job_id = job);
end $$;
CREATE FUNCTION rota.keep_waiting() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
begin
  if exists (select from rota.need where waiter = new.id and outcome is null) then
    raise exception using errcode = 'object_not_in_prerequisite_state', message = concat('job ', new.id,
      ' waits for other jobs, so it cannot become due: see `rota explain`, or cancel it and submit it without needs');
  elsif new.order_key is not null and new.id <> (
      select p.job_id from rota.order_place p where p.order_key = new.order_key order by p.position, p.job_id limit 1) then
    raise exception using errcode = 'object_not_in_prerequisite_state', message = concat('job ', new.id,
      ' waits for its turn, so it cannot become due: see `rota explain`');
  end if;
  return null;
end $$;
CREATE FUNCTION rota.key_is_crossed(scope text, key text, tenant text) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_variable
declare
  shared record;
begin
  select k.job_id, k.until into shared from rota.key k where k.scope = scope and k.key = key and k.tenant = '';
  if not found then
    return false;
  elsif shared.job_id is null then
    return tenant is null and rota.key_is_taken(scope, key, null);
  end if;
  return tenant is not null and rota.key_is_taken(scope, key, '');
end $$;
CREATE FUNCTION rota.key_is_taken(scope text, key text, tenant text) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_variable
begin
  if tenant is null then
    return exists (select from rota.key k where k.scope = scope and k.key = key and k.tenant > ''
      and (k.until >= clock_timestamp() or rota.key_lives(k.job_id, k.until)));
  end if;
  return exists (select from rota.key k where k.scope = scope and k.key = key and k.tenant = tenant
    and (k.until >= clock_timestamp() or rota.key_lives(k.job_id, k.until)));
end $$;
CREATE FUNCTION rota.key_lives(job uuid, expiry timestamp with time zone) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
declare
  since constant timestamptz := clock_timestamp() - interval '604800 s';
begin
  return expiry > 'epoch' and (exists (select from rota.job j where j.id = job)
    or exists (select from rota.run r where r.job_id = job) or exists (select from rota.dead d where d.job_id = job)
    or exists (select from rota.history h where h.job_id = job and h.ended_at >= since));
end $$;
CREATE FUNCTION rota.leave_line(job uuid, dead boolean) RETURNS boolean
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
begin
  dead := dead and not rota.is_called_off(job);
  with gone as (delete from rota.order_place where job_id = job and (release_on_dead or not dead) returning order_key)
  insert into rota.order_note (order_key) select order_key from gone;
  if found then
    return true;
  elsif dead then
    update rota.order_place set died = true where job_id = job;
  end if;
  return false;
end $$;
CREATE FUNCTION rota.move_ties() RETURNS trigger
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
begin
  if jsonb_typeof(new.policy) = 'object' then
    new.app := coalesce(new.policy ->> 'app', new.app);
    new.needs := coalesce(new.policy ->> 'needs', new.needs);
    new.predecessor := coalesce((new.policy ->> 'after')::uuid, new.predecessor);
    new.reported_death := coalesce(new.policy ->> 'dead', new.reported_death);
    new.reported_handler := coalesce(new.policy ->> 'dead_handler', new.reported_handler);
    new.policy := nullif(new.policy - '{app,needs,after,dead,dead_handler}'::text[], '{}');
  end if;
  return new;
end $$;
CREATE FUNCTION rota.next_position(line text, added bigint) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
declare
  gap constant bigint := 1000000;
  me constant xid8 := pg_current_xact_id();
  place bigint;
begin
  insert into rota.order_line as l (order_key, last, owner, repeats) values (line, added, me, 0)
  on conflict (order_key) do update set owner = me, repeats = case when l.owner = me then l.repeats + 1 else 0 end,
    last = l.last + added + case when l.owner = me then (1::bigint << ((l.repeats + 1) / 8)) / 4 * gap else 0 end
  where case when l.owner = me and l.repeats >= 16
    then (select p.position + added <= l.last from rota.order_place p where p.order_key = line order by p.position desc limit 1) is not true
    else true end
  returning l.last - (1::bigint << (l.repeats / 8)) / 4 * gap into place;
  if not found then
    select p.position + added into place from rota.order_place p where p.order_key = line order by p.position desc limit 1;
  end if;
  return place;
end $$;
CREATE FUNCTION rota.notify_at_commit(note text, delays integer DEFAULT 0) RETURNS void
    LANGUAGE plpgsql STRICT SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET enable_tidscan TO 'on'
    AS $$
declare
  place tid;
begin
  set constraints rota.send_notice deferred;
  insert into rota.notice values (note, delays) returning ctid into place;
  delete from rota.notice where ctid = place;
end $$;
CREATE FUNCTION rota.react_to_cancel() RETURNS trigger
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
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
CREATE FUNCTION rota.react_to_death() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $_$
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
end $_$;
CREATE FUNCTION rota.reaction(its_handler text, its_queue text, own text, whole text) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
declare
  its_app text;
  target jsonb;
begin
  select h.app, h.options -> 'on_dead' -> own into its_app, target from rota.handler h where h.name = its_handler
  order by exists (select from rota.served s where s.queue = its_queue and s.app = h.app) desc, h.seen_at desc limit 1;
  if not found then
    select h.app into its_app from rota.served s join rota.handler h on h.app = s.app where s.queue = its_queue
    order by h.seen_at desc limit 1;
  end if;
  if target is null then
    select h.options -> 'on_dead' -> whole into target from rota.handler h
    where h.app = its_app and h.options -> 'on_dead' ? whole
      and h.seen_at > (select max(seen_at) from rota.handler where app = its_app) - interval '10 s'
    order by h.seen_at desc limit 1;
  end if;
  return target;
end $$;
CREATE FUNCTION rota.send_notice() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET standard_conforming_strings TO 'on'
    AS $_$
declare
  moment constant bigint := floor(extract(epoch from clock_timestamp()));
  named constant text[] := case when starts_with(new.note, '@') then string_to_array(new.note, ' ') end;
  due constant bigint := floor(coalesce(named[2], substring(new.note from '^[0-9]+$'))::numeric);
  wait constant numeric := named[2]::numeric - extract(epoch from clock_timestamp())::numeric;
  query_id constant text := extract(epoch from statement_timestamp()) || ' ';
  kind text := split_part(current_setting('rota.query_kind', true), query_id, 2);
begin
  if coalesce(kind, '') = '' then  -- a query can be long and submit many jobs, so only its first job searches its text
    kind := case when current_query() ~* '\mprepare\M.*\mtransaction\M' then 'prepare'
      when current_query() ~* '\mset\s+constraints\M' then 'constraints' else 'commit' end;
    perform set_config('rota.query_kind', query_id || kind, true);
  end if;
  if kind = 'prepare' or due > moment + 5 then
    return null;  -- a poll finds the job
  elsif kind = 'constraints' and new.delays < 10 then  -- this is no commit yet, unless the same query has one
    perform rota.notify_at_commit(new.note, new.delays + 1);
  elsif starts_with(new.note, '=') then
    perform pg_notify('rota_' || substr(new.note, 2), '');
  elsif due is null or due < moment - 20 then
    perform pg_notify('rota_wake', coalesce(due::text, new.note));
  elsif wait > -1 then  -- claims may pass its time while this commit waits, so the note ends with an earlier time
    if pg_try_advisory_xact_lock(1919906914, hashtext(concat(named[1], wait > 0, named[3], moment))) then  -- as below
      perform pg_notify('rota_wake', concat(named[1], '+ ', case when wait > 0 then trunc(wait, 1) + 0.001 else 0 end, ' ', named[3],
        ' ', moment - 1));
    end if;
  elsif pg_try_advisory_xact_lock(1919906914, (least(due, moment) % 60)::int) then  -- or another commit is just sending the same
    perform pg_notify('rota_wake', least(due, moment)::text);
  end if;
  return null;
end $_$;
CREATE FUNCTION rota.signal(job uuid, name text, value jsonb DEFAULT 'null'::jsonb, key text DEFAULT NULL::text, scheduled_for timestamp with time zone DEFAULT NULL::timestamp with time zone) RETURNS boolean
    LANGUAGE plpgsql
    SET standard_conforming_strings TO 'on'
    AS $_$
declare
  verdict text;
begin
  if (length(name) between 1 and 200 and name !~ '^\s|\s$') is not true or length(key) not between 1 and 200 or key ~ '^\s|\s$' then
    raise exception using errcode = 'invalid_parameter_value', message = concat('the signal has the name ', quote_nullable(left(name, 210)),
      ' and the key ', quote_nullable(left(key, 210)), ': give texts of 1 to 200 characters, without spaces at their ends');
  elsif octet_length(value::text) > 1048576 then
    raise exception using errcode = 'invalid_parameter_value', message = concat('the value of signal ', quote_literal(name), ' has ',
      octet_length(value::text), ' bytes, the limit is 1048576: send a reference to the data');
  end if;
  verdict := rota.store_signal(job, scheduled_for, name, coalesce(value, 'null'), coalesce(key, gen_random_uuid()::text), session_user);
  if verdict in ('sent', 'duplicate') then
    return verdict = 'sent';
  end if;
  raise exception using
    errcode = case verdict when 'conflict' then 'unique_violation' when 'unknown' then 'undefined_object'
      else 'object_not_in_prerequisite_state' end,
    message = concat('job ', coalesce(job::text, 'null'), case verdict
      when 'conflict' then concat(' has another signal with key ', quote_literal(key), ': use another key')
      when 'unknown' then ' does not exist, or has no such run: give the id that its submit has returned'
      when 'ended' then concat(' has ended, so nothing would receive signal ', quote_literal(name), ': see `rota show`')
      when 'schedule' then ' is a schedule, which has many runs: name one of them with scheduled_for'
      else ' already has 10000 signals, which is the limit: continue in a new job' end);
end $_$;
CREATE FUNCTION rota.start_or_signal(handler text, args jsonb, key text, signal text, value jsonb DEFAULT 'null'::jsonb, signal_key text DEFAULT NULL::text, queue text DEFAULT NULL::text, tenant text DEFAULT NULL::text, after interval DEFAULT NULL::interval) RETURNS uuid
    LANGUAGE plpgsql
    SET standard_conforming_strings TO 'on'
    AS $_$
#variable_conflict use_variable
declare
  given constant jsonb := coalesce(value, 'null');
  own_key constant text := coalesce(signal_key, gen_random_uuid()::text);
  receipt constant text := encode(sha256(convert_to(key || chr(10) || own_key, 'UTF8')), 'hex');
  hash constant text := encode(sha256(convert_to(rota.canonical_json(jsonb_build_array(signal, given)), 'UTF8')), 'hex');
  owner constant text := coalesce(tenant, '');
  known record;
  former uuid;
  job uuid;
  request text;
  verdict text := 'ended';
begin
  if (length(key) between 1 and 200 and length(signal) between 1 and 200 and signal !~ '^\s|\s$') is not true
      or length(own_key) not between 1 and 200 or own_key ~ '^\s|\s$' or octet_length(given::text) > 1048576 then
    raise exception using errcode = 'invalid_parameter_value', message = concat('the key is ', quote_nullable(left(key, 210)), ', the signal ',
      quote_nullable(left(signal, 210)), ' and its key ', quote_nullable(left(signal_key, 210)),
      ': give texts of 1 to 200 characters, without spaces at their ends, and a value of at most 1 MiB');
  end if;
  job := rota.submit(handler, args, queue => queue, tenant => tenant, after => after);  -- it checks the request in any case
  select jsonb_build_object('handler', j.handler, 'queue', j.queue, 'tenant', j.tenant, 'args', rota.canonical_json(j.args), 'key', key,
    'policy', j.policy, 'request', hash, 'when', jsonb_strip_nulls(jsonb_build_object('after', extract(epoch from after)::float8)))::text
  into request from rota.job j where j.id = job;

  insert into rota.key as k (scope, key, tenant, job_id, request, until)
  select x.*, job, '', 'epoch' from (values ('', key, '') union values ('', key, owner), ('receipts/', receipt, owner)) x order by 1, 3
  on conflict on constraint key_pkey do update set until = k.until where false;
  select k.job_id, k.request into known from rota.key k where k.scope = 'receipts/' and k.key = receipt and k.tenant = owner
    and k.until > clock_timestamp();
  if found then
    if known.request <> hash then
      raise exception using errcode = 'unique_violation', message = concat('signal_key ', quote_literal(signal_key),
        ' belongs to another signal for key ', quote_literal(key), ': use another one');
    end if;
    delete from rota.job j where j.id = job;
    return known.job_id;
  end if;

  perform rota.check_key_tenant(key, tenant);
  select k.job_id into former from rota.key k where k.scope = '' and k.key = key and k.tenant = owner and k.until > 'epoch';
  if exists (select from rota.job j where j.id = former union all select from rota.run r where r.job_id = former) then
    verdict := rota.store_signal(former, null, signal, given, own_key, session_user, request);
  end if;
  if verdict = 'ended' then
    insert into rota.former_key select k.job_id, k.scope, k.key, k.request, k.tenant from rota.key k
    where k.scope = '' and k.key = key and k.tenant = owner and exists (select from rota.dead d where d.job_id = former) on conflict do nothing;
    if tenant is not null then
      update rota.key k set until = 'epoch' where k.scope = '' and k.key = key and k.tenant = owner;
      perform rota.guard_key('', key, tenant);
    end if;
    update rota.key k set job_id = job, request = hash, until = clock_timestamp() + interval '604800 s'
    where k.scope = '' and k.key = key and k.tenant = owner;
    verdict := rota.store_signal(job, null, signal, given, own_key, session_user, request, true);
    -- These keep their place before the new signal. A scheduler decides about those of a job that has not succeeded.
    update rota.signal g set job_id = job, founder = false where g.job_id = former and g.follows and g.taken_by is null and g.key <> own_key
      and exists (select from rota.history h where h.job_id = former and h.outcome = 'succeeded');
  else
    delete from rota.job j where j.id = job;
    job := former;
  end if;
  if verdict not in ('sent', 'duplicate') then
    raise exception using errcode = 'object_not_in_prerequisite_state', message = concat('job ', job, ' has key ', quote_literal(key), ', but ',
      case verdict when 'schedule' then 'is a schedule: use another key' when 'conflict' then 'has another signal with this signal_key: use another one'
        else 'already has 10000 signals, which is the limit: let its handler return from time to time' end);
  end if;
  update rota.key k set job_id = job, request = hash, until = clock_timestamp() + interval '604800 s'
  where k.scope = 'receipts/' and k.key = receipt and k.tenant = owner;
  return job;
end $_$;
CREATE FUNCTION rota.store_signal(job uuid, tick timestamp with time zone, name text, given jsonb, own_key text, sender text, its_start text DEFAULT NULL::text, is_founder boolean DEFAULT false, its_order text DEFAULT NULL::text) RETURNS text
    LANGUAGE plpgsql
    AS $$
declare
  verdict text;
  earlier integer;
begin
  loop
    select case
      when g.key is not null then
        case when (g.signal_name, g.value) = (store_signal.name, given) and coalesce(g.scheduled_for = tick, true) then 'duplicate' else 'conflict' end
      when tick is null and (j.schedule is not null or r.n > 1) then 'schedule'
      when r.n = 0 and (tick is not null or j.id is null) then
        case when exists (select from rota.history h where h.job_id = job and coalesce(h.scheduled_for = tick, true)) then 'ended' else 'unknown' end end
    into verdict
    from (select count(*) as n from (
      select from rota.run where job_id = job and coalesce(scheduled_for = tick, true)
      union all select from rota.dead where job_id = job and coalesce(scheduled_for = tick, true)) x) r
    left join rota.job j on j.id = job
    left join rota.signal g on g.job_id = job and g.key = own_key;
    if verdict is not null then
      return verdict;
    end if;
    -- See RECOUNT in sched/model/steps.py.
    select o.number into earlier from rota.signal o where o.job_id = job and o.number is not null order by o.sent_at desc, o.number desc limit 1;
    if earlier is null or earlier % 1000 = 0 then
      select count(*) into earlier from rota.signal o where o.job_id = job;
    end if;
    if earlier >= 10000 then
      return 'full';
    end if;
    insert into rota.signal (job_id, key, scheduled_for, signal_name, value, sent_by, start, follows, founder, json_order, number)
    values (job, own_key, tick, store_signal.name, given, sender, its_start, its_start is not null, is_founder, its_order, earlier + 1)
    on conflict do nothing;
    if found then
      return 'sent';
    end if;
  end loop;
end $$;
CREATE FUNCTION rota.submit(handler text, args jsonb DEFAULT '{}'::jsonb, at timestamp with time zone DEFAULT NULL::timestamp with time zone, queue text DEFAULT NULL::text, key text DEFAULT NULL::text, tenant text DEFAULT NULL::text, after interval DEFAULT NULL::interval, order_key text DEFAULT NULL::text, release_on_dead boolean DEFAULT false, priority integer DEFAULT NULL::integer, deadline interval DEFAULT NULL::interval, on_late text DEFAULT NULL::text) RETURNS uuid
    LANGUAGE plpgsql
    SET standard_conforming_strings TO 'on'
    AS $_$
#variable_conflict use_column
declare
  moment constant timestamptz := clock_timestamp();
  delay constant float8 := extract(epoch from submit.after);
  allowed constant float8 := extract(epoch from submit.deadline);
  due constant timestamptz := coalesce(submit.at, moment + submit.after, moment);
  job constant uuid := encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid())  -- a UUIDv7
    placing substring(int8send((extract(epoch from moment) * 1000)::bigint) from 3) from 1 for 6), 52, 1), 53, 1), 'hex');
  short_name constant text := substring(submit.handler from '[^.]*$');
  app_name constant text := nullif(left(submit.handler, -length(short_name) - 1), '');
  apps text[];
  target text;
  body text;
  hash text;
  known record;
  place bigint;
  cost jsonb;
  with_secrets jsonb;
  plain text;
  of_handler jsonb;
  own jsonb;
begin
  if jsonb_typeof(submit.args) is distinct from 'object' then
    raise exception using errcode = 'invalid_parameter_value',
      message = concat('args is ', coalesce(left(submit.args::text, 100), 'null'), ': give a JSON object with the arguments by name');
  elsif octet_length(submit.args::text) > 1048576 and octet_length(rota.canonical_json(submit.args))
    > least(16777216, greatest(1048576, pg_size_bytes(nullif(replace(current_setting('rota.max_args', true), 'iB', 'B'), '')))) then
    raise exception using errcode = 'invalid_parameter_value', message = concat('args have ', octet_length(rota.canonical_json(submit.args)),
      ' bytes of JSON, which is more than 1 MiB and than rota.max_args: store them elsewhere and pass a reference, ',
      'or raise that setting, at most with SET rota.max_args = ''16MiB''');
  elsif submit.at is not null and delay is not null then
    raise exception using errcode = 'invalid_parameter_value', message = 'a job runs either at a time or after a delay: give one of them';
  elsif (delay is not null and due < moment) or due < '0001-01-01 00:00+00' or due >= '10000-01-01 00:00+00' then
    raise exception using errcode = 'invalid_parameter_value',
      message = concat('the job would run at ', due, ': give a time from the year 1 to 9999, or a delay that is not negative');
  elsif submit.tenant !~ '^[A-Za-z0-9_-]{1,100}$' then
    raise exception using errcode = 'invalid_parameter_value',
      message = concat('tenant ', quote_literal(submit.tenant), ' is not a name: use 1 to 100 of the characters A-Z a-z 0-9 _ -');
  elsif length(submit.key) not between 1 and 200 then
    raise exception using errcode = 'invalid_parameter_value',
      message = concat('key has ', length(submit.key), ' characters: give 1 to 200, or leave it out');
  elsif length(submit.order_key) not between 1 and 200 or submit.order_key ~ '^[\s\u0085\u00a0\u2007\u202f]|[\s\u0085\u00a0\u2007\u202f]$' then
    raise exception using errcode = 'invalid_parameter_value', message = concat('order_key is ',
      quote_literal(left(submit.order_key, 210)), ': give text of 1 to 200 characters, without spaces at its ends');
  elsif submit.release_on_dead and submit.order_key is null then
    raise exception using errcode = 'invalid_parameter_value',
      message = 'release_on_dead is for jobs that run in order: give an order_key, or leave it out';
  elsif submit.priority not between 0 and 9 then
    raise exception using errcode = 'invalid_parameter_value',
      message = concat('priority is ', submit.priority, ': give a whole number from 0 to 9, the most urgent');
  elsif allowed <= 0 or submit.deadline > interval '100 years' then
    raise exception using errcode = 'invalid_parameter_value',
      message = concat('deadline is ', submit.deadline, ': give more than 0 seconds and at most a hundred years, or leave it out');
  elsif submit.on_late is not null then
    if not exists (select from rota.handler h where h.name = submit.on_late) then
      raise exception using errcode = 'undefined_object',
        message = concat('on_late ', quote_literal(submit.on_late), ' is unknown: check the name, or start a worker that has this handler');
    end if;
  end if;

  -- The latest announcement of the handler, and all apps that have lately announced it.
  select (array_agg(h.queue order by h.seen_at desc, h.app))[1],
    array_agg(h.app || '.' || h.name order by h.app) filter (where h.seen_at > h.latest - interval '30 min'),
    (array_agg(h.args_schema -> 'cost' order by h.seen_at desc, h.app))[1],
    (array_agg(case when h.args_schema @? 'strict $.**.writeOnly' then h.args_schema end order by h.seen_at desc, h.app))[1],
    (array_agg(case when h.options ?| '{priority,deadline}' then h.options end order by h.seen_at desc, h.app))[1]
  into target, apps, cost, with_secrets, of_handler
  from (select *, max(seen_at) over () as latest from rota.handler
    where name = short_name and (app_name is null or app = app_name)) h;
  if target is null then
    raise exception using errcode = 'undefined_object',
      message = concat('handler ', quote_nullable(submit.handler), ' is unknown: check the name, or start a worker that has it');
  elsif cardinality(apps) > 1 then
    raise exception using errcode = 'ambiguous_function', message = concat('handler ', quote_literal(submit.handler),
      ' is in more than one app: give its full name, ', array_to_string(apps, ' or '));
  -- As `check_cost` in sched/model/limits/cost.py. In the order of jsonb, no other type comes between two numbers.
  elsif cost is not null and coalesce(submit.args -> (cost ->> 'argument'), cost -> 'default', 'null') not between '0' and cost -> 'most' then
    raise exception using errcode = 'invalid_parameter_value', message = concat('argument ', short_name, '.', cost ->> 'argument',
      ' is ', coalesce(left((submit.args -> (cost ->> 'argument'))::text, 100), 'missing'), ', which can never fit the rate of limit ',
      cost ->> 'limit', ': give a number from 0 to ', trim_scale((cost ->> 'most')::numeric));
  elsif submit.queue is not null then
    target := submit.queue;
    if not exists (select from rota.queue q where q.name = target) then
      raise exception using errcode = 'undefined_object', message = concat('queue ', quote_literal(target),
        ' is unknown: check the name, start a worker that serves it, or leave it out to use the queue of the handler');
    end if;
  end if;

  if with_secrets is not null then  -- as `refuse_plain` in sched/handlers/secret_places.py
    with recursive part(path, shape, given) as (
      select short_name, with_secrets, submit.args
      union
      select inside.* from part p, lateral (
        select p.path, with_secrets -> '$defs' -> substring(p.shape ->> '$ref' from '[^/]*$'), p.given
        union all select p.path, branch, p.given from jsonb_array_elements(p.shape -> 'anyOf') branch
        union all select concat(p.path, '.', m.step), coalesce(p.shape -> 'properties' -> m.step, p.shape -> 'additionalProperties'), m.given
          from jsonb_each(case jsonb_typeof(p.given) when 'object' then p.given end) m(step, given)
        union all select concat(p.path, '[', i.n - 1, ']'), coalesce(p.shape -> 'prefixItems' -> (i.n::int - 1), p.shape -> 'items'), i.given
          from jsonb_array_elements(case jsonb_typeof(p.given) when 'array' then p.given end) with ordinality i(given, n)
      ) inside(path, shape, given) where inside.shape is not null)
    select min(path) into plain from part
    where shape @> '{"format": "password", "writeOnly": true}' and jsonb_typeof(given) = 'string';
    if plain is not null then
      raise exception using errcode = 'invalid_parameter_value',
        message = concat('argument ', plain, ' is secret, but was given as plain text: pass a SecretStr in Python, or encrypt it');
    end if;
  end if;

  if num_nonnulls(of_handler, submit.priority, allowed, submit.on_late) > 0 then  -- as `Policy.with_defaults`
    select nullif(jsonb_strip_nulls(jsonb_build_object('priority', submit.priority, 'deadline', allowed, 'on_late', submit.on_late)
      || jsonb_build_object('implied', jsonb_agg(e.key order by e.key)) || coalesce(jsonb_object_agg(e.key, e.value), '{}')), '{}')
    into own from jsonb_each(of_handler) e
    where e.value <> '0' and (e.key = 'priority' and submit.priority is null or e.key = 'deadline' and allowed is null);
    if submit.priority = 0 and coalesce(of_handler -> 'priority', '0') = '0' then
      own := nullif(own - 'priority', '{}');
    end if;
  end if;

  if submit.order_key is not null then
    place := rota.next_position(submit.order_key, 1000000);
  end if;

  if submit.key is not null then
    body := case when submit.at is not null
        then concat('{"at":"', to_char(submit.at at time zone 'utc', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"'), '"}')
      when delay is not null then concat('{"after":', delay, case when delay = trunc(delay) then '.0' end, '}')
      else '{}' end;
    body := concat('[[', to_json(short_name), ',', to_json(target), ',', coalesce(to_json(submit.tenant)::text, 'null'), ',', body,
      ',{' || nullif(concat_ws(',', '"deadline":' || allowed || case when allowed = trunc(allowed) then '.0' else '' end,
        '"on_late":' || to_json(submit.on_late)::text, '"priority":' || nullif(submit.priority, 0)), '') || '}',
      ',[' || to_json(submit.order_key)::text || ',' || (submit.release_on_dead is true)::text || ']', '],',
      rota.canonical_json(submit.args), ']');
    hash := encode(sha256(convert_to(body, 'UTF8')), 'hex');
    loop
      insert into rota.key as k (scope, key, tenant, job_id, request, until)
      select '', submit.key, coalesce(submit.tenant, ''), job, hash, clock_timestamp() + interval '604800 s'
      where case when submit.tenant is null then true else rota.guard_key('', submit.key, submit.tenant) end
      on conflict (scope, key, tenant) do update
        set job_id = excluded.job_id, request = excluded.request, until = excluded.until
        where case when k.job_id is null then not rota.key_is_taken(k.scope, k.key, null)
          else k.until < clock_timestamp() and not rota.key_lives(k.job_id, k.until) end;
      exit when found;
      perform rota.check_key_tenant(submit.key, submit.tenant);
      select k.job_id, k.request into known from rota.key k
      where k.scope = '' and k.key = submit.key and k.tenant = coalesce(submit.tenant, '') and k.job_id is not null;
      if known.request = hash then
        if exists (select from rota.history h where h.job_id = known.job_id and h.outcome = 'cancelled') then
          raise exception using errcode = 'unique_violation', message = concat('key ', quote_literal(submit.key), ' belongs to job ',
            known.job_id, ', which was cancelled and will not run: use another key');
        end if;
        return known.job_id;
      elsif found then
        raise exception using errcode = 'unique_violation', message = concat('key ', quote_literal(submit.key), ' belongs to job ',
          known.job_id, ', which has another request: use another key, or send the same handler, args, queue and time');
      end if;
    end loop;
  end if;

  insert into rota.job (id, part, queue, next_run_at, scheduled_for, handler, tenant, args, created_at, order_key, waits_for, policy)
  values (job, get_byte(uuid_send(job), 15) & 63, target, case when place is null then greatest(due, moment) end,
    due, short_name, submit.tenant, submit.args, moment, submit.order_key, case when place is not null then 'turn' end, own);
  if place is not null then
    insert into rota.order_place values (job, submit.order_key, place, submit.release_on_dead is true);
    insert into rota.order_note (order_key) values (submit.order_key);
  end if;
  -- A claim may have passed this time before the caller commits. The schedulers then read again from there.
  perform rota.notify_at_commit(case when place is null then concat('@j ', extract(epoch from greatest(due, moment)), ' ', target)
    else concat('@o ', extract(epoch from moment), ' ') end);
  return job;
end $_$;
CREATE FUNCTION rota.tell_end() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
begin
  if tg_table_name <> 'dead' then
    if new.outcome <> 'succeeded' then  -- this may be a user's transaction
      perform rota.notify_at_commit('=' || new.job_id);
      return null;
    end if;
  end if;
  perform pg_notify('rota_' || new.job_id, '');
  return null;
end $$;
CREATE FUNCTION rota.wake_for_signal() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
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
CREATE FUNCTION rota.watch_job() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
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
CREATE FUNCTION rota.with_few_logs(errors jsonb) RETURNS jsonb
    LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE
    AS $$
declare
  logged constant text[] := array(
    select (place - 1)::text from jsonb_array_elements(errors) with ordinality e(entry, place) where entry ? 'log' order by place);
begin
  for n in 2 .. cardinality(logged) - 1 loop
    errors := errors #- array[logged[n], 'log'];
  end loop;
  return errors;
end $$;
CREATE TABLE rota.access (
    amqp_user text NOT NULL,
    action text NOT NULL,
    handler text,
    queue text,
    tenant text,
    CONSTRAINT access_action CHECK ((action = ANY (ARRAY['submit'::text, 'change'::text, 'redrive'::text])))
);

ALTER TABLE ONLY rota.access REPLICA IDENTITY FULL;
CREATE TABLE rota.applied_schedule (
    name text NOT NULL,
    memories jsonb NOT NULL,
    tenant text DEFAULT ''::text NOT NULL
);
CREATE TABLE rota.broker_consumer (
    id uuid NOT NULL,
    until timestamp with time zone NOT NULL,
    queues text[] DEFAULT '{}'::text[] NOT NULL,
    room jsonb DEFAULT '{}'::jsonb NOT NULL,
    spare text[] DEFAULT '{}'::text[] NOT NULL
)
WITH (fillfactor='50', autovacuum_vacuum_threshold='50', autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_cost_delay='0');
CREATE TABLE rota.broker_in_use (
    only_row boolean DEFAULT true NOT NULL,
    name text NOT NULL,
    since bigint DEFAULT 0 NOT NULL,
    CONSTRAINT broker_once CHECK (only_row)
);
CREATE TABLE rota.broker_message (
    id bigint NOT NULL,
    queue text NOT NULL,
    redelivered boolean DEFAULT false NOT NULL,
    visible_at timestamp with time zone NOT NULL,
    holder uuid,
    properties json NOT NULL,
    body bytea NOT NULL,
    CONSTRAINT message_properties CHECK ((json_typeof(properties) = 'object'::text))
)
WITH (fillfactor='50', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_cost_delay='0', toast.autovacuum_vacuum_cost_delay='0');
ALTER TABLE rota.broker_message ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME rota.broker_message_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE rota.broker_queue (
    name text NOT NULL
);
CREATE TABLE rota.cancelled_run (
    job_id uuid NOT NULL,
    scheduled_for timestamp with time zone NOT NULL,
    reason text NOT NULL
);
CREATE TABLE rota.dead (
    job_id uuid NOT NULL,
    scheduled_for timestamp with time zone NOT NULL,
    died_at timestamp with time zone NOT NULL,
    reason text NOT NULL,
    part smallint NOT NULL,
    queue text NOT NULL,
    handler text NOT NULL,
    tenant text,
    args jsonb NOT NULL,
    attempt integer NOT NULL,
    losses smallint NOT NULL,
    fence bigint,
    owner bigint,
    errors jsonb,
    due_at timestamp with time zone NOT NULL,
    claimed_at timestamp with time zone NOT NULL,
    begun_at timestamp with time zone,
    policy jsonb,
    lineage jsonb,
    catchup boolean DEFAULT false NOT NULL,
    missed integer DEFAULT 0,
    submitter text,
    backfill text,
    app text,
    predecessor uuid,
    reported_death text,
    reported_handler text,
    limit_group text COLLATE pg_catalog."C",
    order_key text,
    json_order text
)
WITH (autovacuum_vacuum_threshold='1000', autovacuum_vacuum_scale_factor='0.05', autovacuum_vacuum_cost_delay='0');
CREATE TABLE rota.duty (
    name text NOT NULL,
    ran_at timestamp with time zone DEFAULT to_timestamp((0)::double precision) NOT NULL,
    told jsonb,
    low timestamp with time zone,
    looked_at timestamp with time zone
)
WITH (fillfactor='50', autovacuum_vacuum_threshold='50', autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_cost_delay='0');
CREATE TABLE rota.ended_schedule (
    job_id uuid NOT NULL,
    name text,
    tenant text,
    queue text NOT NULL,
    handler text NOT NULL,
    schedule jsonb,
    ended_at timestamp with time zone NOT NULL
);
CREATE SEQUENCE rota.number
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE TABLE rota.event (
    number bigint DEFAULT nextval('rota.number'::regclass) NOT NULL,
    type text NOT NULL,
    at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    job_id uuid,
    scheduled_for timestamp with time zone,
    name text,
    queue text NOT NULL,
    handler text,
    tenant text,
    attempts integer,
    reason text
)
WITH (autovacuum_vacuum_threshold='1000', autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_cost_delay='0');
CREATE TABLE rota.expected (
    job_id uuid NOT NULL,
    expect double precision NOT NULL,
    since timestamp with time zone NOT NULL,
    overdue_at timestamp with time zone
)
WITH (fillfactor='50');
CREATE TABLE rota.former_key (
    job_id uuid NOT NULL,
    scope text NOT NULL,
    key text NOT NULL,
    request text NOT NULL,
    tenant text DEFAULT ''::text NOT NULL
);
CREATE TABLE rota.former_name (
    name text NOT NULL,
    job_id uuid NOT NULL,
    until timestamp with time zone NOT NULL,
    tenant text DEFAULT ''::text NOT NULL
);
CREATE TABLE rota.handler (
    name text NOT NULL,
    app text NOT NULL,
    queue text NOT NULL,
    args_schema jsonb NOT NULL,
    seen_at timestamp with time zone NOT NULL,
    options jsonb DEFAULT '{}'::jsonb NOT NULL,
    declarations jsonb
);
CREATE TABLE rota.history (
    ended_at timestamp with time zone NOT NULL,
    job_id uuid NOT NULL,
    scheduled_for timestamp with time zone NOT NULL,
    outcome text NOT NULL,
    reason text,
    queue text NOT NULL,
    handler text NOT NULL,
    tenant text,
    args jsonb NOT NULL,
    attempt integer NOT NULL,
    losses smallint NOT NULL,
    fence bigint,
    owner bigint,
    errors jsonb,
    result jsonb,
    due_at timestamp with time zone NOT NULL,
    claimed_at timestamp with time zone,
    begun_at timestamp with time zone,
    lineage jsonb,
    submitter text,
    backfill text,
    order_key text,
    json_order text,
    result_order text
)
PARTITION BY RANGE (ended_at);

ALTER TABLE ONLY rota.history REPLICA IDENTITY FULL;
CREATE TABLE rota.history_20270110 (
    ended_at timestamp with time zone NOT NULL,
    job_id uuid NOT NULL,
    scheduled_for timestamp with time zone NOT NULL,
    outcome text NOT NULL,
    reason text,
    queue text NOT NULL,
    handler text NOT NULL,
    tenant text,
    args jsonb NOT NULL,
    attempt integer NOT NULL,
    losses smallint NOT NULL,
    fence bigint,
    owner bigint,
    errors jsonb,
    result jsonb,
    due_at timestamp with time zone NOT NULL,
    claimed_at timestamp with time zone,
    begun_at timestamp with time zone,
    lineage jsonb,
    submitter text,
    backfill text,
    order_key text,
    json_order text,
    result_order text
)
WITH (autovacuum_freeze_min_age='0', autovacuum_vacuum_insert_threshold='10000');

ALTER TABLE ONLY rota.history_20270110 REPLICA IDENTITY FULL;
CREATE TABLE rota.history_20270111 (
    ended_at timestamp with time zone NOT NULL,
    job_id uuid NOT NULL,
    scheduled_for timestamp with time zone NOT NULL,
    outcome text NOT NULL,
    reason text,
    queue text NOT NULL,
    handler text NOT NULL,
    tenant text,
    args jsonb NOT NULL,
    attempt integer NOT NULL,
    losses smallint NOT NULL,
    fence bigint,
    owner bigint,
    errors jsonb,
    result jsonb,
    due_at timestamp with time zone NOT NULL,
    claimed_at timestamp with time zone,
    begun_at timestamp with time zone,
    lineage jsonb,
    submitter text,
    backfill text,
    order_key text,
    json_order text,
    result_order text
)
WITH (autovacuum_freeze_min_age='0', autovacuum_vacuum_insert_threshold='10000');

ALTER TABLE ONLY rota.history_20270111 REPLICA IDENTITY FULL;
CREATE TABLE rota.history_20270112 (
    ended_at timestamp with time zone NOT NULL,
    job_id uuid NOT NULL,
    scheduled_for timestamp with time zone NOT NULL,
    outcome text NOT NULL,
    reason text,
    queue text NOT NULL,
    handler text NOT NULL,
    tenant text,
    args jsonb NOT NULL,
    attempt integer NOT NULL,
    losses smallint NOT NULL,
    fence bigint,
    owner bigint,
    errors jsonb,
    result jsonb,
    due_at timestamp with time zone NOT NULL,
    claimed_at timestamp with time zone,
    begun_at timestamp with time zone,
    lineage jsonb,
    submitter text,
    backfill text,
    order_key text,
    json_order text,
    result_order text
)
WITH (autovacuum_freeze_min_age='0', autovacuum_vacuum_insert_threshold='10000');

ALTER TABLE ONLY rota.history_20270112 REPLICA IDENTITY FULL;
CREATE TABLE rota.history_20270113 (
    ended_at timestamp with time zone NOT NULL,
    job_id uuid NOT NULL,
    scheduled_for timestamp with time zone NOT NULL,
    outcome text NOT NULL,
    reason text,
    queue text NOT NULL,
    handler text NOT NULL,
    tenant text,
    args jsonb NOT NULL,
    attempt integer NOT NULL,
    losses smallint NOT NULL,
    fence bigint,
    owner bigint,
    errors jsonb,
    result jsonb,
    due_at timestamp with time zone NOT NULL,
    claimed_at timestamp with time zone,
    begun_at timestamp with time zone,
    lineage jsonb,
    submitter text,
    backfill text,
    order_key text,
    json_order text,
    result_order text
)
WITH (autovacuum_freeze_min_age='0', autovacuum_vacuum_insert_threshold='10000');

ALTER TABLE ONLY rota.history_20270113 REPLICA IDENTITY FULL;
CREATE TABLE rota.history_20270114 (
    ended_at timestamp with time zone NOT NULL,
    job_id uuid NOT NULL,
    scheduled_for timestamp with time zone NOT NULL,
    outcome text NOT NULL,
    reason text,
    queue text NOT NULL,
    handler text NOT NULL,
    tenant text,
    args jsonb NOT NULL,
    attempt integer NOT NULL,
    losses smallint NOT NULL,
    fence bigint,
    owner bigint,
    errors jsonb,
    result jsonb,
    due_at timestamp with time zone NOT NULL,
    claimed_at timestamp with time zone,
    begun_at timestamp with time zone,
    lineage jsonb,
    submitter text,
    backfill text,
    order_key text,
    json_order text,
    result_order text
)
WITH (autovacuum_freeze_min_age='0', autovacuum_vacuum_insert_threshold='10000');

ALTER TABLE ONLY rota.history_20270114 REPLICA IDENTITY FULL;
CREATE TABLE rota.history_20270115 (
    ended_at timestamp with time zone NOT NULL,
    job_id uuid NOT NULL,
    scheduled_for timestamp with time zone NOT NULL,
    outcome text NOT NULL,
    reason text,
    queue text NOT NULL,
    handler text NOT NULL,
    tenant text,
    args jsonb NOT NULL,
    attempt integer NOT NULL,
    losses smallint NOT NULL,
    fence bigint,
    owner bigint,
    errors jsonb,
    result jsonb,
    due_at timestamp with time zone NOT NULL,
    claimed_at timestamp with time zone,
    begun_at timestamp with time zone,
    lineage jsonb,
    submitter text,
    backfill text,
    order_key text,
    json_order text,
    result_order text
)
WITH (autovacuum_freeze_min_age='0', autovacuum_vacuum_insert_threshold='10000');

ALTER TABLE ONLY rota.history_20270115 REPLICA IDENTITY FULL;
CREATE TABLE rota.history_20270116 (
    ended_at timestamp with time zone NOT NULL,
    job_id uuid NOT NULL,
    scheduled_for timestamp with time zone NOT NULL,
    outcome text NOT NULL,
    reason text,
    queue text NOT NULL,
    handler text NOT NULL,
    tenant text,
    args jsonb NOT NULL,
    attempt integer NOT NULL,
    losses smallint NOT NULL,
    fence bigint,
    owner bigint,
    errors jsonb,
    result jsonb,
    due_at timestamp with time zone NOT NULL,
    claimed_at timestamp with time zone,
    begun_at timestamp with time zone,
    lineage jsonb,
    submitter text,
    backfill text,
    order_key text,
    json_order text,
    result_order text
)
WITH (autovacuum_freeze_min_age='0', autovacuum_vacuum_insert_threshold='10000');

ALTER TABLE ONLY rota.history_20270116 REPLICA IDENTITY FULL;
CREATE TABLE rota.history_20270117 (
    ended_at timestamp with time zone NOT NULL,
    job_id uuid NOT NULL,
    scheduled_for timestamp with time zone NOT NULL,
    outcome text NOT NULL,
    reason text,
    queue text NOT NULL,
    handler text NOT NULL,
    tenant text,
    args jsonb NOT NULL,
    attempt integer NOT NULL,
    losses smallint NOT NULL,
    fence bigint,
    owner bigint,
    errors jsonb,
    result jsonb,
    due_at timestamp with time zone NOT NULL,
    claimed_at timestamp with time zone,
    begun_at timestamp with time zone,
    lineage jsonb,
    submitter text,
    backfill text,
    order_key text,
    json_order text,
    result_order text
)
WITH (autovacuum_freeze_min_age='0', autovacuum_vacuum_insert_threshold='10000');

ALTER TABLE ONLY rota.history_20270117 REPLICA IDENTITY FULL;
CREATE TABLE rota.history_20270118 (
    ended_at timestamp with time zone NOT NULL,
    job_id uuid NOT NULL,
    scheduled_for timestamp with time zone NOT NULL,
    outcome text NOT NULL,
    reason text,
    queue text NOT NULL,
    handler text NOT NULL,
    tenant text,
    args jsonb NOT NULL,
    attempt integer NOT NULL,
    losses smallint NOT NULL,
    fence bigint,
    owner bigint,
    errors jsonb,
    result jsonb,
    due_at timestamp with time zone NOT NULL,
    claimed_at timestamp with time zone,
    begun_at timestamp with time zone,
    lineage jsonb,
    submitter text,
    backfill text,
    order_key text,
    json_order text,
    result_order text
)
WITH (autovacuum_freeze_min_age='0', autovacuum_vacuum_insert_threshold='10000');

ALTER TABLE ONLY rota.history_20270118 REPLICA IDENTITY FULL;
CREATE TABLE rota.job (
    id uuid NOT NULL,
    part smallint NOT NULL,
    queue text NOT NULL,
    next_run_at timestamp with time zone,
    scheduled_for timestamp with time zone NOT NULL,
    paused boolean DEFAULT false NOT NULL,
    handler text NOT NULL,
    tenant text,
    args jsonb NOT NULL,
    schedule jsonb,
    name text,
    request text,
    created_at timestamp with time zone NOT NULL,
    policy jsonb,
    runs_left integer,
    missed integer DEFAULT 0,
    version integer DEFAULT 1 NOT NULL,
    changes jsonb,
    zone_data text COLLATE pg_catalog."C",
    ahead timestamp with time zone[],
    submitter text,
    app text,
    needs text,
    predecessor uuid,
    reported_death text,
    reported_handler text,
    members_paused boolean,
    order_key text,
    json_order text,
    runs integer,
    waits_for text,
    CONSTRAINT job_args CHECK ((jsonb_typeof(args) = 'object'::text)),
    CONSTRAINT job_policy CHECK (((jsonb_typeof(policy) = 'object'::text) AND COALESCE((((policy -> 'expires'::text) >= '0'::jsonb) AND ((policy -> 'expires'::text) <= '10000000000'::jsonb)), true))),
    CONSTRAINT job_runs CHECK ((runs_left >= 0)),
    CONSTRAINT job_times CHECK (((LEAST(scheduled_for, next_run_at) >= '0001-01-01 00:00:00+00'::timestamp with time zone) AND (GREATEST(scheduled_for, next_run_at) < '10000-01-01 00:00:00+00'::timestamp with time zone)))
)
WITH (fillfactor='80', autovacuum_vacuum_scale_factor='0.02', autovacuum_analyze_scale_factor='0.1', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
CREATE TABLE rota.job_end (
    id bigint NOT NULL,
    job_id uuid NOT NULL
)
WITH (autovacuum_vacuum_threshold='1000', autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_cost_delay='0', vacuum_truncate='false');
ALTER TABLE rota.job_end ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME rota.job_end_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE rota.key (
    scope text NOT NULL,
    key text NOT NULL,
    job_id uuid,
    request text NOT NULL,
    until timestamp with time zone NOT NULL,
    tenant text DEFAULT ''::text NOT NULL
)
WITH (autovacuum_vacuum_threshold='1000', autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_cost_delay='0');
CREATE TABLE rota.key_runner (
    scope text NOT NULL,
    key text NOT NULL,
    job_id uuid NOT NULL,
    tenant text DEFAULT ''::text NOT NULL
);
CREATE TABLE rota.late (
    id uuid NOT NULL,
    job_id uuid NOT NULL,
    scheduled_for timestamp with time zone NOT NULL,
    deadline_at timestamp with time zone NOT NULL,
    handler text NOT NULL,
    queue text NOT NULL,
    tenant text,
    ticks integer,
    overdue boolean NOT NULL,
    policy text,
    reported_at timestamp with time zone,
    reason text
);
CREATE TABLE rota.latest_start (
    scope text NOT NULL,
    began timestamp with time zone NOT NULL,
    matters timestamp with time zone NOT NULL,
    cost double precision DEFAULT 1 NOT NULL
)
WITH (fillfactor='50');
CREATE TABLE rota.limits (
    name text NOT NULL,
    handlers text[] DEFAULT '{}'::text[] NOT NULL,
    key text,
    code jsonb DEFAULT '{}'::jsonb NOT NULL,
    own jsonb DEFAULT '{}'::jsonb NOT NULL,
    gauge_state jsonb DEFAULT '{}'::jsonb NOT NULL
)
WITH (fillfactor='50');
CREATE TABLE rota.mailbox_binding (
    lease uuid NOT NULL,
    exchange text NOT NULL,
    routing_key text NOT NULL
);
CREATE TABLE rota.mailbox_lease (
    name text NOT NULL,
    lease uuid DEFAULT gen_random_uuid() NOT NULL,
    until timestamp with time zone NOT NULL
)
WITH (fillfactor='50', autovacuum_vacuum_threshold='50', autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_cost_delay='0');
CREATE TABLE rota.mailbox_message (
    lease uuid NOT NULL,
    id bigint NOT NULL,
    until timestamp with time zone NOT NULL,
    body text NOT NULL
)
WITH (autovacuum_vacuum_threshold='1000', autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_cost_delay='0', toast.autovacuum_vacuum_cost_delay='0');
ALTER TABLE rota.mailbox_message ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME rota.mailbox_message_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE rota.member (
    id bigint NOT NULL,
    kind text NOT NULL,
    state text DEFAULT 'live'::text NOT NULL,
    host text NOT NULL,
    pid integer NOT NULL,
    version text NOT NULL,
    started_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    beat_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    ended_at timestamp with time zone,
    watermark bigint DEFAULT 0 NOT NULL,
    wakes_at timestamp with time zone,
    stats jsonb DEFAULT '{}'::jsonb NOT NULL,
    lease_s double precision DEFAULT 15 NOT NULL,
    trends jsonb,
    CONSTRAINT member_state CHECK ((state = ANY (ARRAY['live'::text, 'left'::text, 'dead'::text])))
)
WITH (fillfactor='50', autovacuum_vacuum_threshold='50', autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_cost_delay='0');
ALTER TABLE rota.member ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME rota.member_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE rota.migration (
    version_num character varying(32) NOT NULL,
    functions text,
    release text
);
CREATE TABLE rota.need (
    waiter uuid NOT NULL,
    place integer NOT NULL,
    member uuid NOT NULL,
    regardless boolean NOT NULL,
    outcome text,
    reason text,
    result jsonb,
    checked_at timestamp with time zone,
    own boolean,
    leaf boolean,
    result_order text
)
WITH (autovacuum_vacuum_threshold='1000', autovacuum_vacuum_scale_factor='0.05', autovacuum_vacuum_cost_delay='0');
CREATE UNLOGGED TABLE rota.notice (
    note text NOT NULL,
    delays integer NOT NULL
)
WITH (autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0', vacuum_truncate='false');
CREATE TABLE rota.order_line (
    order_key text NOT NULL COLLATE pg_catalog."C",
    last bigint NOT NULL,
    owner xid8,
    repeats integer
)
WITH (fillfactor='50', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_cost_delay='0');
CREATE TABLE rota.order_note (
    order_key text NOT NULL COLLATE pg_catalog."C",
    due_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
)
WITH (autovacuum_vacuum_threshold='1000', autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_cost_delay='0', vacuum_truncate='false');

ALTER TABLE ONLY rota.order_note REPLICA IDENTITY FULL;
CREATE TABLE rota.order_place (
    job_id uuid NOT NULL,
    order_key text NOT NULL COLLATE pg_catalog."C",
    "position" bigint NOT NULL,
    release_on_dead boolean NOT NULL,
    died boolean DEFAULT false NOT NULL
)
WITH (autovacuum_vacuum_threshold='1000', autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_cost_delay='0');
CREATE TABLE rota.pause (
    kind text NOT NULL,
    target text NOT NULL,
    paused_by text,
    paused_at timestamp with time zone,
    paused_reason text,
    paused_until timestamp with time zone
);
CREATE TABLE rota.pause_change (
    id text NOT NULL,
    target text NOT NULL,
    did text NOT NULL,
    changed_by text NOT NULL,
    changed_at text NOT NULL,
    reason text,
    tenant text
);
CREATE TABLE rota.queue (
    name text NOT NULL,
    paused boolean DEFAULT false NOT NULL,
    cap integer DEFAULT 20000 NOT NULL,
    created_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);
CREATE TABLE rota.recipient (
    id uuid NOT NULL,
    job_id uuid NOT NULL,
    reply_to text NOT NULL,
    correlation_id text,
    sender_key text NOT NULL,
    notified text,
    pause_s double precision NOT NULL,
    due_at timestamp with time zone NOT NULL
)
WITH (autovacuum_vacuum_threshold='1000', autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_cost_delay='0');
CREATE TABLE rota.regating (
    only_row boolean DEFAULT true NOT NULL,
    after_job uuid,
    after_tick timestamp with time zone,
    again boolean NOT NULL,
    CONSTRAINT regating_once CHECK (only_row)
);
CREATE TABLE rota.replaced_job (
    job_id uuid NOT NULL,
    replacement uuid NOT NULL
);
CREATE TABLE rota.run (
    job_id uuid NOT NULL,
    scheduled_for timestamp with time zone NOT NULL,
    part smallint NOT NULL,
    state text NOT NULL,
    dispatch bigint,
    scheduler bigint,
    fence bigint,
    owner bigint,
    queue text NOT NULL,
    handler text NOT NULL,
    tenant text,
    args jsonb NOT NULL,
    attempt integer DEFAULT 0 NOT NULL,
    losses smallint DEFAULT 0 NOT NULL,
    errors jsonb,
    due_at timestamp with time zone NOT NULL,
    claimed_at timestamp with time zone NOT NULL,
    begun_at timestamp with time zone,
    retry_at timestamp with time zone,
    ready_at timestamp with time zone,
    cancel_requested boolean DEFAULT false NOT NULL,
    dispatched_at timestamp with time zone,
    audits smallint DEFAULT 0 NOT NULL,
    policy jsonb,
    expires_at timestamp with time zone,
    checkpoint jsonb,
    unknown_since timestamp with time zone,
    cancel_reason text,
    lineage jsonb,
    catchup boolean DEFAULT false NOT NULL,
    missed integer DEFAULT 0,
    submitter text,
    limit_group text COLLATE pg_catalog."C",
    backfill text,
    app text,
    predecessor uuid,
    reported_death text,
    reported_handler text,
    paced boolean DEFAULT false NOT NULL,
    order_key text,
    json_order text,
    waits_for text,
    promoted_at timestamp with time zone,
    CONSTRAINT run_owned CHECK (((state = 'running'::text) = ((owner IS NOT NULL) AND (fence IS NOT NULL)))),
    CONSTRAINT run_retry CHECK (((state = 'sleeping'::text) OR ((state = 'retrying'::text) = (retry_at IS NOT NULL)))),
    CONSTRAINT run_state CHECK ((state = ANY (ARRAY['waiting'::text, 'running'::text, 'retrying'::text, 'held'::text, 'sleeping'::text])))
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_analyze_scale_factor='0.1', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0', fillfactor='50');
CREATE TABLE rota.run_checkpoint (
    job_id uuid NOT NULL,
    scheduled_for timestamp with time zone NOT NULL,
    value jsonb NOT NULL,
    json_order text
);
CREATE TABLE rota.run_progress (
    fence bigint NOT NULL,
    job_id uuid NOT NULL,
    report jsonb NOT NULL
);
CREATE TABLE rota.run_start (
    job_id uuid NOT NULL,
    scheduled_for timestamp with time zone NOT NULL,
    attempt integer NOT NULL
)
WITH (autovacuum_vacuum_threshold='1000', autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_cost_delay='0');
CREATE TABLE rota.served (
    queue text NOT NULL,
    app text NOT NULL,
    seen_at timestamp with time zone NOT NULL
);
CREATE TABLE rota.signal (
    job_id uuid NOT NULL,
    key text NOT NULL,
    scheduled_for timestamp with time zone,
    signal_name text NOT NULL,
    value jsonb NOT NULL,
    sent_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    sent_by text NOT NULL,
    taken_by text,
    checked_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    start text,
    follows boolean DEFAULT false NOT NULL,
    founder boolean DEFAULT false NOT NULL,
    json_order text,
    number integer
)
WITH (autovacuum_vacuum_threshold='1000', autovacuum_vacuum_scale_factor='0.05', autovacuum_vacuum_cost_delay='0');
CREATE TABLE rota.step (
    job_id uuid NOT NULL,
    scheduled_for timestamp with time zone NOT NULL,
    step_name text NOT NULL,
    number integer NOT NULL,
    begun_at timestamp with time zone NOT NULL,
    ended_at timestamp with time zone,
    result text,
    until timestamp with time zone,
    signals text[],
    signal_name text,
    checked_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    outcome_number integer,
    after_outcome integer,
    call_of text,
    error text,
    attempts integer,
    checkpoint text,
    call_id uuid,
    fingerprints text,
    timed_out boolean,
    waits_for text
)
WITH (autovacuum_vacuum_threshold='1000', autovacuum_vacuum_scale_factor='0.05', autovacuum_vacuum_cost_delay='0');
CREATE TABLE rota.store (
    id uuid DEFAULT gen_random_uuid() NOT NULL
);

ALTER TABLE ONLY rota.store REPLICA IDENTITY FULL;
CREATE TABLE rota.stream (
    job_id uuid NOT NULL,
    scheduled_for timestamp with time zone NOT NULL,
    "position" bigint NOT NULL,
    kind text NOT NULL,
    source text NOT NULL,
    value text NOT NULL,
    checked_at timestamp with time zone
)
WITH (autovacuum_vacuum_threshold='1000', autovacuum_vacuum_scale_factor='0.05', autovacuum_vacuum_cost_delay='0');
CREATE TABLE rota.watch (
    job_id uuid NOT NULL,
    extra text NOT NULL,
    policy text NOT NULL,
    due_at timestamp with time zone NOT NULL,
    since timestamp with time zone NOT NULL,
    low_at timestamp with time zone NOT NULL,
    judged_at timestamp with time zone
)
WITH (autovacuum_vacuum_threshold='1000', autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_cost_delay='0');
ALTER TABLE ONLY rota.history ATTACH PARTITION rota.history_20270110 FOR VALUES FROM ('2027-01-10 00:00:00+00') TO ('2027-01-11 00:00:00+00');
ALTER TABLE ONLY rota.history ATTACH PARTITION rota.history_20270111 FOR VALUES FROM ('2027-01-11 00:00:00+00') TO ('2027-01-12 00:00:00+00');
ALTER TABLE ONLY rota.history ATTACH PARTITION rota.history_20270112 FOR VALUES FROM ('2027-01-12 00:00:00+00') TO ('2027-01-13 00:00:00+00');
ALTER TABLE ONLY rota.history ATTACH PARTITION rota.history_20270113 FOR VALUES FROM ('2027-01-13 00:00:00+00') TO ('2027-01-14 00:00:00+00');
ALTER TABLE ONLY rota.history ATTACH PARTITION rota.history_20270114 FOR VALUES FROM ('2027-01-14 00:00:00+00') TO ('2027-01-15 00:00:00+00');
ALTER TABLE ONLY rota.history ATTACH PARTITION rota.history_20270115 FOR VALUES FROM ('2027-01-15 00:00:00+00') TO ('2027-01-16 00:00:00+00');
ALTER TABLE ONLY rota.history ATTACH PARTITION rota.history_20270116 FOR VALUES FROM ('2027-01-16 00:00:00+00') TO ('2027-01-17 00:00:00+00');
ALTER TABLE ONLY rota.history ATTACH PARTITION rota.history_20270117 FOR VALUES FROM ('2027-01-17 00:00:00+00') TO ('2027-01-18 00:00:00+00');
ALTER TABLE ONLY rota.history ATTACH PARTITION rota.history_20270118 FOR VALUES FROM ('2027-01-18 00:00:00+00') TO ('2027-01-19 00:00:00+00');
INSERT INTO rota.access VALUES ('*', 'submit', NULL, NULL, '');
INSERT INTO rota.broker_in_use VALUES (true, 'RabbitMQ (vhost ''rota_test_6db0258bf43a'')', 0);
INSERT INTO rota.calendar VALUES ('acme/office', '{"closed": ["2090-03-01"]}');
INSERT INTO rota.dead VALUES ('01a2ffa8-d5e3-7f77-8b71-d611d0301e57', '2027-01-10 12:53:04.616059+00', '2027-01-10 12:53:04.692164+00', 'not yet', 23, 'dumped', 'fails', 'acme', '{}', 1, 0, 6, 2, '[{"at": "2027-01-10T12:53:04.692131Z", "type": "NoRetry", "attempt": 1, "message": "not yet", "traceback": "Traceback (most recent call last):\n  File \"/srv/app/dumped_app.py\", line 24, in fails\n    raise rota.NoRetry(\"not yet\")\nrota.sched.handlers.exceptions.NoRetry: not yet\n"}]', '2027-01-10 12:53:04.616058+00', '2027-01-10 12:53:04.626567+00', '2027-01-10 12:53:04.645126+00', NULL, NULL, false, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO rota.dead VALUES ('01a2ffa8-de11-7f81-805d-a886b66d417d', '2027-01-10 12:53:06.71581+00', '2027-01-10 12:53:06.759461+00', 'not yet', 61, 'dumped', 'fails', NULL, '{}', 1, 0, 16, 2, '[{"at": "2027-01-10T12:53:06.759444Z", "type": "NoRetry", "attempt": 1, "message": "not yet", "traceback": "Traceback (most recent call last):\n  File \"/srv/app/dumped_app.py\", line 24, in fails\n    raise rota.NoRetry(\"not yet\")\nrota.sched.handlers.exceptions.NoRetry: not yet\n"}]', '2027-01-10 12:53:06.731161+00', '2027-01-10 12:53:06.740327+00', '2027-01-10 12:53:06.749907+00', NULL, NULL, false, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, 'line', NULL);
INSERT INTO rota.duty VALUES ('turns', '1970-01-01 00:00:00+00', NULL, NULL, NULL);
INSERT INTO rota.duty VALUES ('retention', '2027-01-10 12:53:02.516261+00', '{"why": {}, "unset": true, "keep_s": 1209600.0}', NULL, NULL);
INSERT INTO rota.duty VALUES ('recovery', '2027-01-10 12:53:07.254049+00', NULL, '2027-01-10 12:48:02.218966+00', '2027-01-10 12:53:02.218966+00');
INSERT INTO rota.event VALUES (7, 'run.dead', '2027-01-10 12:53:04.694576+00', '01a2ffa8-d5e3-7f77-8b71-d611d0301e57', '2027-01-10 12:53:04.616059+00', NULL, 'dumped', 'fails', 'acme', 1, 'not yet');
INSERT INTO rota.event VALUES (17, 'run.dead', '2027-01-10 12:53:06.765691+00', '01a2ffa8-de11-7f81-805d-a886b66d417d', '2027-01-10 12:53:06.71581+00', NULL, 'dumped', 'fails', NULL, 1, 'not yet');
INSERT INTO rota.handler VALUES ('echo', 'dumped', 'dumped', '{"type": "object", "required": ["value"], "properties": {"value": {"type": "string"}}, "additionalProperties": false}', '2027-01-10 12:53:03.538164+00', '{"retry": {"cap": 3600.0, "base": 2.0, "attempts": 5}}', '[{"limit": null, "since": "2027-01-10T12:53:03.449138Z", "members": [2], "on_dead": null}]');
INSERT INTO rota.handler VALUES ('fails', 'dumped', 'dumped', '{"type": "object", "required": [], "properties": {}, "additionalProperties": false}', '2027-01-10 12:53:03.53825+00', '{"retry": {"cap": 3600.0, "base": 2.0, "attempts": 5}}', '[{"limit": null, "since": "2027-01-10T12:53:03.449138Z", "members": [2], "on_dead": null}]');
INSERT INTO rota.handler VALUES ('gathers', 'dumped', 'dumped', '{"type": "object", "required": [], "properties": {}, "additionalProperties": false}', '2027-01-10 12:53:03.538261+00', '{"retry": {"cap": 3600.0, "base": 2.0, "attempts": 5}}', '[{"limit": null, "since": "2027-01-10T12:53:03.449138Z", "members": [2], "on_dead": null}]');
INSERT INTO rota.handler VALUES ('hangs', 'dumped', 'dumped', '{"type": "object", "required": [], "properties": {}, "additionalProperties": false}', '2027-01-10 12:53:03.53827+00', '{"retry": {"cap": 3600.0, "base": 2.0, "attempts": 5}}', '[{"limit": null, "since": "2027-01-10T12:53:03.449138Z", "members": [2], "on_dead": null}]');
INSERT INTO rota.handler VALUES ('retries', 'dumped', 'dumped', '{"type": "object", "required": [], "properties": {}, "additionalProperties": false}', '2027-01-10 12:53:03.538277+00', '{"retry": {"cap": 3600.0, "base": 2.0, "attempts": 5}}', '[{"limit": null, "since": "2027-01-10T12:53:03.449138Z", "members": [2], "on_dead": null}]');
INSERT INTO rota.handler VALUES ('waits', 'dumped', 'dumped', '{"type": "object", "required": [], "properties": {}, "additionalProperties": false}', '2027-01-10 12:53:03.538285+00', '{"retry": {"cap": 3600.0, "base": 2.0, "attempts": 5}}', '[{"limit": null, "since": "2027-01-10T12:53:03.449138Z", "members": [2], "on_dead": null}]');
INSERT INTO rota.history_20270110 VALUES ('2027-01-10 12:53:03.989004+00', '01a2ffa8-d0e0-7655-ae31-2716984794cb', '2027-01-10 12:53:03.359964+00', 'succeeded', NULL, 'dumped', 'echo', NULL, '{"value": "first"}', 1, 0, 2, 2, NULL, '"first"', '2027-01-10 12:53:03.359963+00', '2027-01-10 12:53:03.936148+00', '2027-01-10 12:53:03.971112+00', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO rota.history_20270110 VALUES ('2027-01-10 12:53:04.431246+00', '01a2ffa8-d4ec-7f76-92d7-64c126aa4e4b', '2027-01-10 12:53:04.398246+00', 'succeeded', NULL, 'dumped', 'echo', NULL, '{"value": "Zoë 日本 ''\\ %s"}', 1, 0, 4, 2, NULL, '"Zoë 日本 ''\\ %s"', '2027-01-10 12:53:04.398246+00', '2027-01-10 12:53:04.402639+00', '2027-01-10 12:53:04.415186+00', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO rota.job VALUES ('01a2ffa8-d918-7f7b-9a0a-24ddfcfd3b78', 56, 'dumped', '2090-03-01 00:00:00+00', '2090-03-01 00:00:00+00', false, 'echo', NULL, '{"value": "Zoë 日本 ''\\ %s"}', NULL, NULL, NULL, '2027-01-10 12:53:05.435051+00', NULL, NULL, 0, 1, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO rota.job VALUES ('01a2ffa8-d938-7f7c-8239-2ec6cf804388', 8, 'dumped', '2090-03-01 00:00:00+00', '2090-03-01 00:00:00+00', true, 'echo', NULL, '{"value": "paused"}', NULL, NULL, NULL, '2027-01-10 12:53:05.468842+00', NULL, NULL, 0, 1, '[{"at": "2027-01-10T12:53:05.535106Z", "by": "ada@laptop", "id": "01a2ffa8-d951-7f7d-b136-27c56777453b", "did": "paused", "reason": "wait", "version": 1}]', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO rota.job VALUES ('01a2ffa8-d9b2-7f7e-b7c9-ef0de25c4823', 35, 'dumped', '2028-02-29 01:30:00+00', '2028-02-29 01:30:00+00', false, 'echo', NULL, '{"value": "nightly"}', '{"tz": "Europe/Paris", "cron": "30 2 29 2 *"}', 'nightly', '0be1173fdadc64538f0ec38246179d7e9a460a0b089fa1f4a8b66bb0872a4f15', '2027-01-10 12:53:05.598929+00', NULL, NULL, 0, 1, NULL, '2026f 3600', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO rota.job VALUES ('01a2ffa8-d9c2-7f7f-bd81-431507972b7a', 58, 'dumped', NULL, '2027-01-10 12:53:05.611191+00', false, 'gathers', NULL, '{}', NULL, NULL, NULL, '2027-01-10 12:53:05.611191+00', NULL, NULL, 0, 1, NULL, NULL, NULL, NULL, NULL, 'success', NULL, NULL, NULL, NULL, NULL, NULL, NULL, 'jobs');
INSERT INTO rota.job VALUES ('01a2ffa8-decd-7f82-aec9-f4af30541abd', 61, 'dumped', NULL, '2027-01-10 12:53:06.898456+00', false, 'echo', NULL, '{"value": "second"}', NULL, NULL, NULL, '2027-01-10 12:53:06.898457+00', NULL, NULL, 0, 1, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, 'line', NULL, NULL, 'turn');
INSERT INTO rota.job VALUES ('01a2ffa8-defe-7f83-b802-bc605ec886c3', 3, 'dumped', '2090-03-02 00:00:00+00', '2090-03-02 00:00:00+00', false, 'echo', 'acme', '{"value": "payroll"}', '{"roll": "next", "rrule": "FREQ=MONTHLY;BYMONTHDAY=1", "start": "2090-03-01T00:00:00.000000Z", "calendar": "acme/office"}', 'payroll', '9cd2aa4988326c1bc005447987da4aaa30fc75e1d4216ab9fcb1e895a042665e', '2027-01-10 12:53:06.961312+00', '{"deadline": 3600.0}', NULL, 0, 1, NULL, '2026f 0 dd8c08d8bc1d@ 2090-03-01T00:00:00', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO rota.key VALUES ('', 'first', '01a2ffa8-d0e0-7655-ae31-2716984794cb', '79841a3980c305906cf305367f570f0119f3211bcffe67e25018a85c962c15de', '2027-01-17 12:53:03.359612+00', '');
INSERT INTO rota.key VALUES ('', 'done', '01a2ffa8-d4ec-7f76-92d7-64c126aa4e4b', '39c8f6f093a669237e81b6884d890ed394623e42dec4e181c9e92b2973168f3f', '2027-01-17 12:53:04.398126+00', '');
INSERT INTO rota.key VALUES ('', 'dead', NULL, '', '2027-01-17 12:53:04.615975+00', '');
INSERT INTO rota.key VALUES ('', 'dead', '01a2ffa8-d5e3-7f77-8b71-d611d0301e57', '6493ce22be70e3495e7384b2bceda79b557efbba38e8292e819e184bff9ad367', '2027-01-17 12:53:04.616032+00', 'acme');
INSERT INTO rota.key VALUES ('', 'retrying', '01a2ffa8-d6a6-7f78-b639-19e308131448', 'aac5c1471ed160abbfb14d315b3ce46947f7fa224605b4ef4fe4c696bffbf30c', '2027-01-17 12:53:04.809764+00', '');
INSERT INTO rota.key VALUES ('', 'running', '01a2ffa8-d78e-7f79-b4ef-639c192212e4', 'bdcaeff0681fca19fc8454ed15d8686b66eb39c575cdcdb34963e1e93d378bae', '2027-01-17 12:53:05.043575+00', '');
INSERT INTO rota.key VALUES ('', 'queued', '01a2ffa8-d852-7f7a-8b58-20439aa8eca0', '622b658a2d491ab54f7fe2743ce9014b91ae16895fe8aa570bb373919c90ed5b', '2027-01-17 12:53:05.251673+00', '');
INSERT INTO rota.key VALUES ('', 'far', '01a2ffa8-d918-7f7b-9a0a-24ddfcfd3b78', '853145b9511e8292cb91c0bdacb08b2fe39052e4f0cc0a215390f8d489ef4032', '2027-01-17 12:53:05.435003+00', '');
INSERT INTO rota.key VALUES ('', 'paused', '01a2ffa8-d938-7f7c-8239-2ec6cf804388', 'a1d9d65869ff8ec3a16c3a3cc46af336064d9033a0ac1e734fd3ef425a15b3cf', '2027-01-17 12:53:05.468794+00', '');
INSERT INTO rota.key VALUES ('names of schedules', '2a3b62b53ddb9f167b63d22202a360811ba78df015021f704d01ee9abad4169c', NULL, '', '2027-01-10 12:53:05.598706+00', '');
INSERT INTO rota.key VALUES ('', 'batch', '01a2ffa8-d9c2-7f7f-bd81-431507972b7a', 'b0bf915ba2109b83faaf8d5bbb23d64032ff44ee37acb182423c45de123a65c1', '2027-01-17 12:53:05.611135+00', '');
INSERT INTO rota.key VALUES ('', 'sleeping', '01a2ffa8-d9df-7f80-bdbb-39e2201af813', 'fe80d11d215bf2347b08e1f1799992dab1dd40e5a0e8fafc8493a8deb9b962dc', '2027-01-17 12:53:05.636658+00', '');
INSERT INTO rota.key VALUES ('', 'first in line', '01a2ffa8-de11-7f81-805d-a886b66d417d', '2b0b3db182d88604258cea60bbd162365da6137d38d6bd80afcc01d7432ed746', '2027-01-17 12:53:06.715757+00', '');
INSERT INTO rota.key VALUES ('', 'second in line', '01a2ffa8-decd-7f82-aec9-f4af30541abd', '2b8117716b1533fda9c7e38ea0241f7f3acfbfe49495e1dace9e0525627166f9', '2027-01-17 12:53:06.898413+00', '');
INSERT INTO rota.key VALUES ('names of schedules', '60f91a742458ae606572f40dd7df0a128e554acb023f6989fe5148872648fc56', NULL, '', '2027-01-10 12:53:06.961064+00', '');
INSERT INTO rota.member OVERRIDING SYSTEM VALUE VALUES (1, 'scheduler', 'live', 'host', 22931, '0.8.0', '2027-01-10 12:53:02.150177+00', '2027-01-10 12:53:02.770348+00', NULL, 0, 'infinity', '{"day": "2027-01-10", "lag": {"run": {}, "queue": {}, "start": {}, "schedule": {}}, "ended": {}, "zones": "2026f", "broker": {"id": "15fdd8e9", "key": "1aff4f81a130259d", "name": "RabbitMQ (vhost ''rota_test_6db0258bf43a'')", "rank": 1, "read": 0, "process": "process 22931 on host"}, "causes": {"broker": "still connecting for the first time"}, "parked": 0, "queues": {}, "highest": 0, "minutes": {}, "degraded": ["broker"], "superseded": {}, "connections": 6, "republished": {}, "unconfirmed": 0}', 15, NULL);
INSERT INTO rota.member OVERRIDING SYSTEM VALUE VALUES (2, 'worker', 'live', 'host', 22932, '0.8.0', '2027-01-10 12:53:03.416658+00', '2027-01-10 12:53:04.055717+00', NULL, 0, NULL, '{"day": "2027-01-10", "lag": {"run": {"15": 1}, "queue": {"24": 1}, "start": {"39": 1}, "schedule": {"39": 1}}, "held": 0, "ended": {"succeeded": 1}, "run_s": {"dumped": 0.00020825100364163518}, "zones": "2026f", "broker": {"id": "15fdd8e9", "key": "214a10314b85c726", "name": "RabbitMQ (vhost ''rota_test_6db0258bf43a'')", "rank": 1, "read": 0, "process": "process 22932 on host"}, "causes": {}, "serves": ["dumped"], "highest": 0, "minutes": {"29993093": [1, 0, 0.611]}, "running": 0, "declares": {"dumped": {}}, "degraded": [], "superseded": {}, "connections": 4, "republished": {}, "schedules_not_stored": null}', 15, '{"app": "dumped", "delays": "eJyrVkopzS1ITVGyijaytLQ0NrA01jEzNIytBQBkBAce", "handlers": "eJyrVkpNzshXsoqONrK0tDQ2sDTQMdAxjI2tBQBd2wbo"}');
INSERT INTO rota.migration VALUES ('0919', '17dc8316411bb89dd716354958d6b8a5e4d1b798e0f89c1bae940f2370eaf36d', '0.8.0');
INSERT INTO rota.need VALUES ('01a2ffa8-d9c2-7f7f-bd81-431507972b7a', 1, '01a2ffa8-d5e3-7f77-8b71-d611d0301e57', false, NULL, NULL, NULL, NULL, false, false, NULL);
INSERT INTO rota.need VALUES ('01a2ffa8-d9c2-7f7f-bd81-431507972b7a', 0, '01a2ffa8-d4ec-7f76-92d7-64c126aa4e4b', false, 'succeeded', NULL, '"Zoë 日本 ''\\ %s"', '2027-01-10 12:53:05.616019+00', false, false, NULL);
INSERT INTO rota.order_line VALUES ('line', 2000000, '780', 0);
INSERT INTO rota.order_place VALUES ('01a2ffa8-de11-7f81-805d-a886b66d417d', 'line', 1000000, false, true);
INSERT INTO rota.order_place VALUES ('01a2ffa8-decd-7f82-aec9-f4af30541abd', 'line', 2000000, false, false);
INSERT INTO rota.pause VALUES ('job', '01a2ffa8-d938-7f7c-8239-2ec6cf804388', 'ada@laptop', '2027-01-10 12:53:05.536353+00', 'wait', NULL);
INSERT INTO rota.queue VALUES ('dumped', false, 20000, '2027-01-10 12:53:02.445708+00');
INSERT INTO rota.queue VALUES ('idle', false, 20000, '2027-01-10 12:53:05.25191+00');
INSERT INTO rota.run VALUES ('01a2ffa8-d6a6-7f78-b639-19e308131448', '2027-01-10 12:53:04.809816+00', 8, 'retrying', NULL, 1, NULL, NULL, 'dumped', 'retries', NULL, '{}', 1, 0, '[{"at": "2027-01-10T12:53:04.874102Z", "type": "RetryAfter", "attempt": 1, "message": "asked to wait 3d", "traceback": "Traceback (most recent call last):\n  File \"/srv/app/dumped_app.py\", line 32, in retries\n    raise rota.RetryAfter(3 * 86_400)\nrota.sched.handlers.exceptions.RetryAfter: asked to wait 3d\n"}]', '2027-01-10 12:53:04.809816+00', '2027-01-10 12:53:04.811626+00', '2027-01-10 12:53:04.846292+00', '2027-01-13 12:53:04.87412+00', '2027-01-13 12:53:04.874121+00', false, NULL, 0, NULL, NULL, '3', NULL, NULL, NULL, false, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL);
INSERT INTO rota.run VALUES ('01a2ffa8-d78e-7f79-b4ef-639c192212e4', '2027-01-10 12:53:05.043625+00', 36, 'running', 10, 1, 11, 2, 'dumped', 'hangs', NULL, '{}', 1, 0, NULL, '2027-01-10 12:53:05.043625+00', '2027-01-10 12:53:05.046158+00', '2027-01-10 12:53:05.072486+00', NULL, NULL, false, NULL, 0, NULL, NULL, NULL, NULL, NULL, NULL, false, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL);
INSERT INTO rota.run VALUES ('01a2ffa8-d852-7f7a-8b58-20439aa8eca0', '2027-01-10 12:53:05.251728+00', 32, 'waiting', 12, 1, NULL, NULL, 'idle', 'echo', NULL, '{"value": "queued"}', 0, 0, NULL, '2027-01-10 12:53:05.251728+00', '2027-01-10 12:53:05.28014+00', NULL, NULL, NULL, false, NULL, 0, NULL, NULL, NULL, NULL, NULL, NULL, false, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL);
INSERT INTO rota.run VALUES ('01a2ffa8-d9df-7f80-bdbb-39e2201af813', '2027-01-10 12:53:05.636712+00', 19, 'sleeping', NULL, 1, NULL, NULL, 'dumped', 'waits', NULL, '{}', 0, 0, '[{"at": "2027-01-10T12:53:06.582072Z", "type": "Sleep", "attempt": 1, "message": "its handler waits for signal ''go''", "interruption": true}]', '2027-01-10 12:53:05.636712+00', '2027-01-10 12:53:05.639768+00', '2027-01-10 12:53:05.649331+00', NULL, NULL, false, NULL, 0, NULL, NULL, NULL, NULL, NULL, NULL, false, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, false, NULL, NULL, 'signal', NULL);
INSERT INTO rota.run_checkpoint VALUES ('01a2ffa8-d6a6-7f78-b639-19e308131448', '2027-01-10 12:53:04.809816+00', '3', NULL);
INSERT INTO rota.served VALUES ('dumped', 'dumped', '2027-01-10 12:53:03.540157+00');
INSERT INTO rota.step VALUES ('01a2ffa8-d9df-7f80-bdbb-39e2201af813', '2027-01-10 12:53:05.636712+00', 'first', 1, '2027-01-10 12:53:06.501294+00', '2027-01-10 12:53:06.501383+00', 'false', NULL, NULL, NULL, '2027-01-10 12:53:06.501384+00', 1, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO rota.step VALUES ('01a2ffa8-d9df-7f80-bdbb-39e2201af813', '2027-01-10 12:53:05.636712+00', 'go', 2, '2027-01-10 12:53:06.50892+00', NULL, NULL, NULL, '{go}', NULL, '2027-01-10 12:53:06.514985+00', NULL, 1, NULL, NULL, NULL, NULL, NULL, NULL, NULL, 'signal');
INSERT INTO rota.store VALUES ('261e063f-0be4-4845-b3ef-e0414123f37c');
INSERT INTO rota.watch VALUES ('01a2ffa8-defe-7f83-b802-bc605ec886c3', '', '{"deadline": 3600.0}', '2090-03-02 01:00:00+00', '2027-01-10 12:53:06.961312+00', '2027-01-10 12:53:06.961312+00', NULL);
SELECT pg_catalog.setval('rota.broker_message_id_seq', 1, false);
SELECT pg_catalog.setval('rota.job_end_id_seq', 1, false);
SELECT pg_catalog.setval('rota.mailbox_message_id_seq', 1, false);
SELECT pg_catalog.setval('rota.member_id_seq', 2, true);
SELECT pg_catalog.setval('rota.number', 17, true);
ALTER TABLE ONLY rota.applied_schedule
    ADD CONSTRAINT applied_schedule_pkey PRIMARY KEY (name, tenant);
ALTER TABLE ONLY rota.broker_consumer
    ADD CONSTRAINT broker_consumer_pkey PRIMARY KEY (id);
ALTER TABLE ONLY rota.broker_in_use
    ADD CONSTRAINT broker_in_use_pkey PRIMARY KEY (only_row);
ALTER TABLE ONLY rota.broker_message
    ADD CONSTRAINT broker_message_pkey PRIMARY KEY (id);
ALTER TABLE ONLY rota.broker_queue
    ADD CONSTRAINT broker_queue_pkey PRIMARY KEY (name);
ALTER TABLE ONLY rota.calendar
    ADD CONSTRAINT calendar_pkey PRIMARY KEY (name);
ALTER TABLE ONLY rota.cancelled_run
    ADD CONSTRAINT cancelled_run_pkey PRIMARY KEY (job_id, scheduled_for);
ALTER TABLE ONLY rota.dead
    ADD CONSTRAINT dead_pkey PRIMARY KEY (job_id, scheduled_for);
ALTER TABLE ONLY rota.duty
    ADD CONSTRAINT duty_pkey PRIMARY KEY (name);
ALTER TABLE ONLY rota.ended_schedule
    ADD CONSTRAINT ended_schedule_pkey PRIMARY KEY (job_id);
ALTER TABLE ONLY rota.event
    ADD CONSTRAINT event_pkey PRIMARY KEY (number);
ALTER TABLE ONLY rota.expected
    ADD CONSTRAINT expected_pkey PRIMARY KEY (job_id);
ALTER TABLE ONLY rota.former_key
    ADD CONSTRAINT former_key_pkey PRIMARY KEY (job_id);
ALTER TABLE ONLY rota.former_name
    ADD CONSTRAINT former_name_pkey PRIMARY KEY (name, tenant);
ALTER TABLE ONLY rota.handler
    ADD CONSTRAINT handler_pkey PRIMARY KEY (name, app);
ALTER TABLE ONLY rota.job_end
    ADD CONSTRAINT job_end_pkey PRIMARY KEY (id);
ALTER TABLE ONLY rota.job
    ADD CONSTRAINT job_pkey PRIMARY KEY (id);
ALTER TABLE ONLY rota.key
    ADD CONSTRAINT key_pkey PRIMARY KEY (scope, key, tenant);
ALTER TABLE ONLY rota.key_runner
    ADD CONSTRAINT key_runner_pkey PRIMARY KEY (scope, key, tenant);
ALTER TABLE ONLY rota.late
    ADD CONSTRAINT late_pkey PRIMARY KEY (id);
ALTER TABLE ONLY rota.latest_start
    ADD CONSTRAINT latest_start_pkey PRIMARY KEY (scope);
ALTER TABLE ONLY rota.limits
    ADD CONSTRAINT limits_pkey PRIMARY KEY (name);
ALTER TABLE ONLY rota.mailbox_binding
    ADD CONSTRAINT mailbox_binding_pkey PRIMARY KEY (exchange, lease, routing_key);
ALTER TABLE ONLY rota.mailbox_lease
    ADD CONSTRAINT mailbox_lease_lease_key UNIQUE (lease);
ALTER TABLE ONLY rota.mailbox_lease
    ADD CONSTRAINT mailbox_lease_pkey PRIMARY KEY (name);
ALTER TABLE ONLY rota.mailbox_message
    ADD CONSTRAINT mailbox_message_pkey PRIMARY KEY (lease, id);
ALTER TABLE ONLY rota.member
    ADD CONSTRAINT member_pkey PRIMARY KEY (id);
ALTER TABLE ONLY rota.migration
    ADD CONSTRAINT migration_pkc PRIMARY KEY (version_num);
ALTER TABLE ONLY rota.need
    ADD CONSTRAINT need_pkey PRIMARY KEY (waiter, place, member);
ALTER TABLE ONLY rota.order_line
    ADD CONSTRAINT order_line_pkey PRIMARY KEY (order_key);
ALTER TABLE ONLY rota.order_place
    ADD CONSTRAINT order_place_pkey PRIMARY KEY (job_id);
ALTER TABLE ONLY rota.pause_change
    ADD CONSTRAINT pause_change_pkey PRIMARY KEY (id);
ALTER TABLE ONLY rota.pause
    ADD CONSTRAINT pause_pkey PRIMARY KEY (kind, target);
ALTER TABLE ONLY rota.queue
    ADD CONSTRAINT queue_pkey PRIMARY KEY (name);
ALTER TABLE ONLY rota.recipient
    ADD CONSTRAINT recipient_pkey PRIMARY KEY (id);
ALTER TABLE ONLY rota.regating
    ADD CONSTRAINT regating_pkey PRIMARY KEY (only_row);
ALTER TABLE ONLY rota.replaced_job
    ADD CONSTRAINT replaced_job_pkey PRIMARY KEY (job_id);
ALTER TABLE ONLY rota.run_checkpoint
    ADD CONSTRAINT run_checkpoint_pkey PRIMARY KEY (job_id, scheduled_for);
ALTER TABLE rota.run
    ADD CONSTRAINT run_counts CHECK ((((attempt >= '-1000000000'::integer) AND (attempt <= 1000000000)) AND ((losses >= 0) AND (losses <= 1000)))) NOT VALID;
ALTER TABLE rota.run
    ADD CONSTRAINT run_held CHECK (((state = 'held'::text) = ((waits_for = ANY (ARRAY['limit'::text, 'pause'::text])) IS TRUE))) NOT VALID;
ALTER TABLE rota.run
    ADD CONSTRAINT run_lists CHECK (((jsonb_typeof(errors) = 'array'::text) AND (jsonb_typeof(lineage) = 'array'::text))) NOT VALID;
ALTER TABLE ONLY rota.run
    ADD CONSTRAINT run_pkey PRIMARY KEY (job_id, scheduled_for);
ALTER TABLE ONLY rota.run_progress
    ADD CONSTRAINT run_progress_pkey PRIMARY KEY (fence);
ALTER TABLE ONLY rota.run_start
    ADD CONSTRAINT run_start_pkey PRIMARY KEY (job_id, scheduled_for);
ALTER TABLE rota.run
    ADD CONSTRAINT run_times CHECK (((LEAST(scheduled_for, due_at, claimed_at, dispatched_at, begun_at, retry_at, ready_at, expires_at, unknown_since) >= '0001-01-01 00:00:00+00'::timestamp with time zone) AND (GREATEST(scheduled_for, due_at, claimed_at, dispatched_at, begun_at, retry_at, ready_at, expires_at, unknown_since) < '10000-01-01 00:00:00+00'::timestamp with time zone))) NOT VALID;
ALTER TABLE ONLY rota.served
    ADD CONSTRAINT served_pkey PRIMARY KEY (queue, app);
ALTER TABLE ONLY rota.signal
    ADD CONSTRAINT signal_pkey PRIMARY KEY (job_id, key);
ALTER TABLE ONLY rota.step
    ADD CONSTRAINT step_pkey PRIMARY KEY (job_id, scheduled_for, step_name);
ALTER TABLE ONLY rota.stream
    ADD CONSTRAINT stream_pkey PRIMARY KEY (job_id, scheduled_for, "position");
ALTER TABLE ONLY rota.watch
    ADD CONSTRAINT watch_pkey PRIMARY KEY (job_id, extra);
CREATE UNIQUE INDEX access_once ON rota.access USING btree (amqp_user, action, COALESCE(handler, ''::text), COALESCE(queue, ''::text), COALESCE(tenant, '*'::text));
CREATE INDEX broker_message_waiting ON rota.broker_message USING btree (queue, redelivered, visible_at, ((id + 0)));
CREATE INDEX dead_queue ON rota.dead USING btree (queue, died_at);
CREATE INDEX dead_tenant ON rota.dead USING btree (tenant, scheduled_for, job_id) WHERE (tenant IS NOT NULL);
CREATE INDEX ended_schedule_ended ON rota.ended_schedule USING btree (ended_at);
CREATE INDEX ended_schedule_tenant ON rota.ended_schedule USING btree (tenant, ended_at) WHERE (tenant IS NOT NULL);
CREATE INDEX history_ended ON ONLY rota.history USING brin (ended_at) WITH (pages_per_range='32', autosummarize='on');
CREATE INDEX history_20270110_ended_at_idx ON rota.history_20270110 USING brin (ended_at) WITH (pages_per_range='32', autosummarize='on');
CREATE INDEX history_latest ON ONLY rota.history USING btree (job_id, ended_at);
CREATE INDEX history_20270110_job_id_ended_at_idx ON rota.history_20270110 USING btree (job_id, ended_at);
CREATE INDEX history_tenant ON ONLY rota.history USING btree (tenant, scheduled_for, job_id, ended_at) WHERE (tenant IS NOT NULL);
CREATE INDEX history_20270110_tenant_scheduled_for_job_id_ended_at_idx ON rota.history_20270110 USING btree (tenant, scheduled_for, job_id, ended_at) WHERE (tenant IS NOT NULL);
CREATE INDEX history_20270111_ended_at_idx ON rota.history_20270111 USING brin (ended_at) WITH (pages_per_range='32', autosummarize='on');
CREATE INDEX history_20270111_job_id_ended_at_idx ON rota.history_20270111 USING btree (job_id, ended_at);
CREATE INDEX history_20270111_tenant_scheduled_for_job_id_ended_at_idx ON rota.history_20270111 USING btree (tenant, scheduled_for, job_id, ended_at) WHERE (tenant IS NOT NULL);
CREATE INDEX history_20270112_ended_at_idx ON rota.history_20270112 USING brin (ended_at) WITH (pages_per_range='32', autosummarize='on');
CREATE INDEX history_20270112_job_id_ended_at_idx ON rota.history_20270112 USING btree (job_id, ended_at);
CREATE INDEX history_20270112_tenant_scheduled_for_job_id_ended_at_idx ON rota.history_20270112 USING btree (tenant, scheduled_for, job_id, ended_at) WHERE (tenant IS NOT NULL);
CREATE INDEX history_20270113_ended_at_idx ON rota.history_20270113 USING brin (ended_at) WITH (pages_per_range='32', autosummarize='on');
CREATE INDEX history_20270113_job_id_ended_at_idx ON rota.history_20270113 USING btree (job_id, ended_at);
CREATE INDEX history_20270113_tenant_scheduled_for_job_id_ended_at_idx ON rota.history_20270113 USING btree (tenant, scheduled_for, job_id, ended_at) WHERE (tenant IS NOT NULL);
CREATE INDEX history_20270114_ended_at_idx ON rota.history_20270114 USING brin (ended_at) WITH (pages_per_range='32', autosummarize='on');
CREATE INDEX history_20270114_job_id_ended_at_idx ON rota.history_20270114 USING btree (job_id, ended_at);
CREATE INDEX history_20270114_tenant_scheduled_for_job_id_ended_at_idx ON rota.history_20270114 USING btree (tenant, scheduled_for, job_id, ended_at) WHERE (tenant IS NOT NULL);
CREATE INDEX history_20270115_ended_at_idx ON rota.history_20270115 USING brin (ended_at) WITH (pages_per_range='32', autosummarize='on');
CREATE INDEX history_20270115_job_id_ended_at_idx ON rota.history_20270115 USING btree (job_id, ended_at);
CREATE INDEX history_20270115_tenant_scheduled_for_job_id_ended_at_idx ON rota.history_20270115 USING btree (tenant, scheduled_for, job_id, ended_at) WHERE (tenant IS NOT NULL);
CREATE INDEX history_20270116_ended_at_idx ON rota.history_20270116 USING brin (ended_at) WITH (pages_per_range='32', autosummarize='on');
CREATE INDEX history_20270116_job_id_ended_at_idx ON rota.history_20270116 USING btree (job_id, ended_at);
CREATE INDEX history_20270116_tenant_scheduled_for_job_id_ended_at_idx ON rota.history_20270116 USING btree (tenant, scheduled_for, job_id, ended_at) WHERE (tenant IS NOT NULL);
CREATE INDEX history_20270117_ended_at_idx ON rota.history_20270117 USING brin (ended_at) WITH (pages_per_range='32', autosummarize='on');
CREATE INDEX history_20270117_job_id_ended_at_idx ON rota.history_20270117 USING btree (job_id, ended_at);
CREATE INDEX history_20270117_tenant_scheduled_for_job_id_ended_at_idx ON rota.history_20270117 USING btree (tenant, scheduled_for, job_id, ended_at) WHERE (tenant IS NOT NULL);
CREATE INDEX history_20270118_ended_at_idx ON rota.history_20270118 USING brin (ended_at) WITH (pages_per_range='32', autosummarize='on');
CREATE INDEX history_20270118_job_id_ended_at_idx ON rota.history_20270118 USING btree (job_id, ended_at);
CREATE INDEX history_20270118_tenant_scheduled_for_job_id_ended_at_idx ON rota.history_20270118 USING btree (tenant, scheduled_for, job_id, ended_at) WHERE (tenant IS NOT NULL);
CREATE INDEX job_calendar ON rota.job USING btree (((schedule ->> 'calendar'::text)), id) WHERE (schedule ? 'calendar'::text);
CREATE INDEX job_due ON rota.job USING btree (part, queue, next_run_at) WHERE ((schedule IS NULL) AND (NOT paused) AND (next_run_at IS NOT NULL));
CREATE INDEX job_expect ON rota.job USING btree (id) WHERE (policy ? 'expect'::text);
CREATE UNIQUE INDEX job_name ON rota.job USING btree (name, COALESCE(tenant, ''::text)) WHERE (name IS NOT NULL);
CREATE INDEX job_paused ON rota.job USING btree (queue) WHERE paused;
CREATE INDEX job_schedule ON rota.job USING btree (queue, next_run_at) WHERE ((schedule IS NOT NULL) AND (NOT paused) AND (waits_for IS NULL));
CREATE INDEX job_tenant ON rota.job USING btree (tenant, id) WHERE (tenant IS NOT NULL);
CREATE INDEX job_urgent ON rota.job USING btree (queue, (((policy -> 'priority'::text))::integer), num_nulls(schedule), next_run_at) WHERE ((((policy -> 'priority'::text) >= '1'::jsonb) AND ((policy -> 'priority'::text) <= '9'::jsonb)) AND (NOT paused) AND (next_run_at IS NOT NULL));
CREATE INDEX job_waiting ON rota.job USING btree (waits_for, queue) WHERE ((waits_for IS NOT NULL) AND (NOT paused));
CREATE INDEX job_zone_data ON rota.job USING btree (COALESCE(zone_data, ''::text)) WHERE (schedule ? 'tz'::text);
CREATE INDEX key_until ON rota.key USING btree (until);
CREATE INDEX late_job ON rota.late USING btree (job_id, scheduled_for);
CREATE INDEX late_reported ON rota.late USING btree (reported_at);
CREATE INDEX member_ended ON rota.member USING btree (ended_at) WHERE (state <> 'live'::text);
CREATE INDEX member_live ON rota.member USING btree (id) WHERE (state = 'live'::text);
CREATE INDEX need_checked ON rota.need USING btree (checked_at) WHERE (checked_at IS NOT NULL);
CREATE INDEX need_member ON rota.need USING btree (member);
CREATE INDEX need_open ON rota.need USING btree (waiter, place, member) WHERE (outcome IS NULL);
CREATE INDEX order_note_due ON rota.order_note USING btree (due_at);
CREATE INDEX order_place_died ON rota.order_place USING btree (order_key) WHERE died;
CREATE INDEX order_place_line ON rota.order_place USING btree (order_key, "position", uuid_send(job_id));
CREATE INDEX recipient_due ON rota.recipient USING btree (due_at);
CREATE INDEX recipient_job ON rota.recipient USING btree (job_id);
CREATE INDEX replaced_by ON rota.replaced_job USING btree (replacement);
CREATE INDEX run_claimed ON rota.run USING btree (claimed_at) WHERE (waits_for IS NULL);
CREATE INDEX run_earlier ON rota.run USING btree (queue, scheduled_for) WHERE (((limit_group IS NOT NULL) OR (order_key IS NOT NULL)) AND (ready_at IS NULL) AND (dispatch > 0));
CREATE INDEX run_held ON rota.run USING btree (limit_group, (
CASE
    WHEN (((policy -> 'priority'::text) >= '1'::jsonb) AND ((policy -> 'priority'::text) <= '9'::jsonb)) THEN ((policy -> 'priority'::text))::integer
    ELSE 0
END), due_at) WHERE (waits_for = 'limit'::text);
CREATE INDEX run_held_until ON rota.run USING btree (expires_at) WHERE ((waits_for = ANY (ARRAY['limit'::text, 'pause'::text])) AND (expires_at IS NOT NULL));
CREATE INDEX run_ready ON rota.run USING btree (part, queue, ready_at) WHERE (ready_at IS NOT NULL);
CREATE INDEX run_slots ON rota.run USING btree (limit_group) WHERE ((limit_group IS NOT NULL) AND (waits_for IS NULL));
CREATE INDEX run_tenant ON rota.run USING btree (tenant, scheduled_for, job_id) WHERE (tenant IS NOT NULL);
CREATE INDEX run_urgent ON rota.run USING btree (queue, (((policy -> 'priority'::text))::integer) DESC, scheduled_for) WHERE ((((policy -> 'priority'::text) >= '1'::jsonb) AND ((policy -> 'priority'::text) <= '9'::jsonb)) AND (ready_at IS NULL) AND (dispatch > 0));
CREATE INDEX run_urgent_held ON rota.run USING btree ((((policy -> 'priority'::text))::integer), limit_group) WHERE ((((policy -> 'priority'::text) >= '1'::jsonb) AND ((policy -> 'priority'::text) <= '9'::jsonb)) AND (waits_for = 'limit'::text));
CREATE INDEX run_urgent_ready ON rota.run USING btree (queue, (((policy -> 'priority'::text))::integer), ready_at) WHERE ((((policy -> 'priority'::text) >= '1'::jsonb) AND ((policy -> 'priority'::text) <= '9'::jsonb)) AND (ready_at IS NOT NULL));
CREATE INDEX run_waiting ON rota.run USING btree (waits_for, ready_at) WHERE (waits_for <> 'limit'::text);
CREATE INDEX signal_checked ON rota.signal USING btree (checked_at);
CREATE INDEX signal_latest ON rota.signal USING btree (job_id, sent_at, number) WHERE (number IS NOT NULL);
CREATE INDEX signal_next ON rota.signal USING btree (job_id, taken_by, signal_name, sent_at, key);
CREATE INDEX signal_unread ON rota.signal USING btree (job_id) WHERE (follows AND (taken_by IS NULL));
CREATE INDEX step_call ON rota.step USING btree (call_id) WHERE (call_id IS NOT NULL);
CREATE INDEX step_checked ON rota.step USING btree (checked_at);
CREATE INDEX step_waiting ON rota.step USING btree (job_id, scheduled_for) WHERE (ended_at IS NULL);
CREATE UNIQUE INDEX store_once ON rota.store USING btree ((true));
CREATE INDEX stream_checked ON rota.stream USING btree (checked_at) WHERE (checked_at IS NOT NULL);
CREATE INDEX watch_due ON rota.watch USING btree (due_at);
ALTER INDEX rota.history_ended ATTACH PARTITION rota.history_20270110_ended_at_idx;
ALTER INDEX rota.history_latest ATTACH PARTITION rota.history_20270110_job_id_ended_at_idx;
ALTER INDEX rota.history_tenant ATTACH PARTITION rota.history_20270110_tenant_scheduled_for_job_id_ended_at_idx;
ALTER INDEX rota.history_ended ATTACH PARTITION rota.history_20270111_ended_at_idx;
ALTER INDEX rota.history_latest ATTACH PARTITION rota.history_20270111_job_id_ended_at_idx;
ALTER INDEX rota.history_tenant ATTACH PARTITION rota.history_20270111_tenant_scheduled_for_job_id_ended_at_idx;
ALTER INDEX rota.history_ended ATTACH PARTITION rota.history_20270112_ended_at_idx;
ALTER INDEX rota.history_latest ATTACH PARTITION rota.history_20270112_job_id_ended_at_idx;
ALTER INDEX rota.history_tenant ATTACH PARTITION rota.history_20270112_tenant_scheduled_for_job_id_ended_at_idx;
ALTER INDEX rota.history_ended ATTACH PARTITION rota.history_20270113_ended_at_idx;
ALTER INDEX rota.history_latest ATTACH PARTITION rota.history_20270113_job_id_ended_at_idx;
ALTER INDEX rota.history_tenant ATTACH PARTITION rota.history_20270113_tenant_scheduled_for_job_id_ended_at_idx;
ALTER INDEX rota.history_ended ATTACH PARTITION rota.history_20270114_ended_at_idx;
ALTER INDEX rota.history_latest ATTACH PARTITION rota.history_20270114_job_id_ended_at_idx;
ALTER INDEX rota.history_tenant ATTACH PARTITION rota.history_20270114_tenant_scheduled_for_job_id_ended_at_idx;
ALTER INDEX rota.history_ended ATTACH PARTITION rota.history_20270115_ended_at_idx;
ALTER INDEX rota.history_latest ATTACH PARTITION rota.history_20270115_job_id_ended_at_idx;
ALTER INDEX rota.history_tenant ATTACH PARTITION rota.history_20270115_tenant_scheduled_for_job_id_ended_at_idx;
ALTER INDEX rota.history_ended ATTACH PARTITION rota.history_20270116_ended_at_idx;
ALTER INDEX rota.history_latest ATTACH PARTITION rota.history_20270116_job_id_ended_at_idx;
ALTER INDEX rota.history_tenant ATTACH PARTITION rota.history_20270116_tenant_scheduled_for_job_id_ended_at_idx;
ALTER INDEX rota.history_ended ATTACH PARTITION rota.history_20270117_ended_at_idx;
ALTER INDEX rota.history_latest ATTACH PARTITION rota.history_20270117_job_id_ended_at_idx;
ALTER INDEX rota.history_tenant ATTACH PARTITION rota.history_20270117_tenant_scheduled_for_job_id_ended_at_idx;
ALTER INDEX rota.history_ended ATTACH PARTITION rota.history_20270118_ended_at_idx;
ALTER INDEX rota.history_latest ATTACH PARTITION rota.history_20270118_job_id_ended_at_idx;
ALTER INDEX rota.history_tenant ATTACH PARTITION rota.history_20270118_tenant_scheduled_for_job_id_ended_at_idx;
CREATE TRIGGER awaited AFTER INSERT OR UPDATE ON rota.dead FOR EACH ROW WHEN (
        CASE
            WHEN pg_try_advisory_lock(1919906913, uuid_hash(new.job_id)) THEN (NOT pg_advisory_unlock(1919906913, uuid_hash(new.job_id)))
            ELSE true
        END) EXECUTE FUNCTION rota.tell_end();
CREATE TRIGGER awaited AFTER INSERT ON rota.history FOR EACH ROW WHEN (
        CASE
            WHEN pg_try_advisory_lock(1919906913, uuid_hash(new.job_id)) THEN (NOT pg_advisory_unlock(1919906913, uuid_hash(new.job_id)))
            ELSE true
        END) EXECUTE FUNCTION rota.tell_end();
CREATE TRIGGER keep_waiting AFTER UPDATE OF next_run_at ON rota.job FOR EACH ROW WHEN (((old.next_run_at IS NULL) AND (new.next_run_at IS NOT NULL))) EXECUTE FUNCTION rota.keep_waiting();
CREATE TRIGGER leave_line AFTER INSERT OR UPDATE OF fence ON rota.dead FOR EACH ROW WHEN ((new.order_key IS NOT NULL)) EXECUTE FUNCTION rota.end_in_line('dead');
CREATE TRIGGER leave_line AFTER INSERT ON rota.history FOR EACH ROW WHEN ((new.order_key IS NOT NULL)) EXECUTE FUNCTION rota.end_in_line('ended');
CREATE TRIGGER move_ties BEFORE INSERT OR UPDATE OF policy ON rota.job FOR EACH ROW WHEN ((new.policy ?| '{app,needs,after,dead,dead_handler}'::text[])) EXECUTE FUNCTION rota.move_ties();
CREATE TRIGGER notify AFTER INSERT OR UPDATE OF fence ON rota.dead FOR EACH ROW WHEN ((new.submitter <> ''::text)) EXECUTE FUNCTION rota.add_job_end();
CREATE TRIGGER notify AFTER INSERT ON rota.history FOR EACH ROW WHEN ((new.submitter <> ''::text)) EXECUTE FUNCTION rota.add_job_end();
CREATE TRIGGER on_cancel AFTER INSERT ON rota.history FOR EACH ROW WHEN ((new.outcome = ANY (ARRAY['cancelled'::text, 'expired'::text]))) EXECUTE FUNCTION rota.react_to_cancel();
CREATE TRIGGER on_dead AFTER INSERT OR UPDATE OF fence ON rota.dead FOR EACH ROW EXECUTE FUNCTION rota.react_to_death();
CREATE TRIGGER "run.dead" AFTER INSERT OR UPDATE OF fence ON rota.dead FOR EACH ROW EXECUTE FUNCTION rota.add_history_event('run.dead');
CREATE CONSTRAINT TRIGGER send_notice AFTER INSERT ON rota.notice DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION rota.send_notice();
CREATE CONSTRAINT TRIGGER wake_for_signal AFTER INSERT ON rota.signal DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION rota.wake_for_signal();

ALTER TABLE rota.signal ENABLE ALWAYS TRIGGER wake_for_signal;
CREATE TRIGGER watched AFTER INSERT ON rota.job FOR EACH ROW WHEN (((new.policy ? 'deadline'::text) AND (new.changes IS NULL))) EXECUTE FUNCTION rota.watch_job();
