-- Submits a job from SQL: from triggers, psql and programs in other languages (docs/guides/submitting.md). It runs with the
-- rights of its caller. tests/store/submits/test_sql_submit.py compares its rows with those of the Python client.
create or replace function rota.submit(
  handler text,
  args jsonb default '{}',
  at timestamptz default null,              -- now by default
  queue text default null,                  -- the handler's by default
  key text default null,
  tenant text default null,
  after interval default null,              -- a delay, instead of `at`
  order_key text default null,
  release_on_dead boolean default false,
  priority integer default null,            -- the handler's by default
  deadline interval default null,           -- from the job's time; the handler's by default
  on_late text default null
) returns uuid language plpgsql set standard_conforming_strings = on as $$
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
end $$;
