alter table rota.job add column order_key text;
alter table rota.run add column order_key text;
alter table rota.dead add column order_key text;
alter table rota.history add column order_key text;

create table rota.order_line (              -- one row for each order key in use; sched/model/order.py has the rules
  order_key text collate "C" primary key,   -- a submit locks this row until its commit
  last bigint not null                      -- the latest position that the line has given out
) with (fillfactor = 50, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);

create table rota.order_place (             -- one row for each job with an order key, until it leaves its line
  job_id uuid primary key,
  order_key text collate "C" not null,
  position bigint not null,
  release_on_dead boolean not null,         -- the job leaves its line if it dies
  died boolean not null default false       -- the job is dead, and blocks its line
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
create index order_place_line on rota.order_place (order_key, position, job_id);
create index order_place_died on rota.order_place (order_key) where died;

create table rota.order_note (              -- the lines that have changed; a scheduler makes their first jobs due
  order_key text collate "C" not null,
  due_at timestamptz not null default clock_timestamp()
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0, vacuum_truncate = false);
alter table rota.order_note replica identity full;
create index order_note_due on rota.order_note (due_at);

-- Takes a job out of its line, unless it is dead and has to keep its place. Returns whether the next job may go.
create function rota.leave_line(job uuid, dead boolean) returns boolean language plpgsql set enable_seqscan = off as $$
begin
  with gone as (delete from rota.order_place where job_id = job and (release_on_dead or not dead) returning order_key)
  insert into rota.order_note (order_key) select order_key from gone;
  if found then
    return true;
  elsif dead then
    update rota.order_place set died = true where job_id = job;
  end if;
  return false;
end $$;

grant execute on function rota.leave_line to public;

create function rota.end_in_line() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
  if not rota.leave_line(new.job_id, tg_argv[0] = 'dead') then
    return null;
  elsif new.fence is null then  -- a job that has not begun may end in a user's transaction
    perform rota.notify_at_commit(floor(extract(epoch from clock_timestamp()))::bigint::text);
  else
    perform pg_notify('rota_wake', '');
  end if;
  return null;
end $$;

revoke execute on function rota.end_in_line from public;

create trigger leave_line after insert or update of goes_on on rota.history for each row
when (new.order_key is not null and not new.goes_on) execute function rota.end_in_line('ended');
create trigger leave_line after insert or update of fence on rota.dead for each row
when (new.order_key is not null) execute function rota.end_in_line('dead');

-- Older clients would drop the order key of a dead run, and run it out of turn.
create function rota.check_order() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
  if exists (select from rota.run where job_id = old.job_id and order_key is null) then
    raise exception using errcode = 'check_violation', message = 'this client is too old to redrive run ' || old.job_id || ': upgrade it';
  end if;
  return null;
end $$;

revoke execute on function rota.check_order from public;

create trigger check_order after delete on rota.dead for each row when (old.order_key is not null) execute function rota.check_order();

create or replace function rota.keep_waiting() returns trigger language plpgsql security definer
set search_path = pg_catalog, pg_temp set enable_seqscan = off as $$
begin
  if exists (select from rota.need where waiter = new.id and outcome is null) then
    raise exception using errcode = 'object_not_in_prerequisite_state', message = concat('job ', new.id,
      ' waits for other jobs, so it cannot become due: see `rota explain`, or cancel it and submit it without needs');
  elsif new.order_key is not null and new.id <> (
      select p.job_id from rota.order_place p where p.order_key = new.order_key order by p.position, p.job_id limit 1) then
    raise exception using errcode = 'object_not_in_prerequisite_state', message = concat('job ', new.id,
      ' waits for its turn, so it cannot become due: see `rota explain`, and upgrade this client to change its time');
  end if;
  return null;
end $$;

-- A function cannot get further arguments. So a new one replaces it, and gets its grants.
alter function rota.submit rename to former_submit;

create function rota.submit(
  handler text,
  args jsonb default '{}',
  at timestamptz default null,              -- now by default
  queue text default null,                  -- the handler's by default
  key text default null,
  tenant text default null,
  after interval default null,              -- a delay, instead of `at`
  order_key text default null,
  release_on_dead boolean default false
) returns uuid language plpgsql as $$
#variable_conflict use_column
declare
  moment constant timestamptz := clock_timestamp();
  delay constant float8 := extract(epoch from submit.after);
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
  older text;
  place bigint;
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
  end if;

  -- The latest announcement of the handler, and all apps that have lately announced it.
  select (array_agg(h.queue order by h.seen_at desc, h.app))[1],
    array_agg(h.app || '.' || h.name order by h.app) filter (where h.seen_at > h.latest - interval '30 min')
  into target, apps
  from (select *, max(seen_at) over () as latest from rota.handler
    where name = short_name and (app_name is null or app = app_name)) h;
  if target is null then
    raise exception using errcode = 'undefined_object',
      message = concat('handler ', quote_nullable(submit.handler), ' is unknown: check the name, or start a worker that has it');
  elsif cardinality(apps) > 1 then
    raise exception using errcode = 'ambiguous_function', message = concat('handler ', quote_literal(submit.handler),
      ' is in more than one app: give its full name, ', array_to_string(apps, ' or '));
  elsif submit.queue is not null then
    target := submit.queue;
    if not exists (select from rota.queue q where q.name = target) then
      raise exception using errcode = 'undefined_object', message = concat('queue ', quote_literal(target),
        ' is unknown: check the name, start a worker that serves it, or leave it out to use the queue of the handler');
    end if;
  end if;

  if submit.order_key is not null then
    select string_agg(format('%s %s:%s (%s)', m.kind, m.host, m.pid, m.version), ', ' order by m.id) into older
    from rota.member m where m.state = 'live' and m.version ~ '^0[.][0-4][.]';
    if older is not null then
      raise exception using errcode = 'object_not_in_prerequisite_state',
        message = concat('order_key needs Rota 0.5, but these members are older: ', older, '. Upgrade them, and try again');
    end if;
    insert into rota.order_line as l (order_key, last) values (submit.order_key, 1000000)
    on conflict (order_key) do update set last = l.last + excluded.last returning l.last into place;
  end if;

  if submit.key is not null then
    body := case when submit.at is not null
        then concat('{"at":"', to_char(submit.at at time zone 'utc', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"'), '"}')
      when delay is not null then concat('{"after":', delay, case when delay = trunc(delay) then '.0' end, '}')
      else '{}' end;
    body := concat('[[', to_json(short_name), ',', to_json(target), ',', coalesce(to_json(submit.tenant)::text, 'null'), ',', body,
      ',[' || to_json(submit.order_key)::text || ',' || (submit.release_on_dead is true)::text || ']', '],',
      rota.canonical_json(submit.args), ']');
    hash := encode(sha256(convert_to(body, 'UTF8')), 'hex');
    loop
      insert into rota.key as k (scope, key, job_id, request, until)
      values ('', submit.key, job, hash, clock_timestamp() + interval '604800 s')
      on conflict (scope, key) do update
        set job_id = excluded.job_id, request = excluded.request, until = excluded.until
        where k.until < clock_timestamp();
      exit when found;
      select k.job_id, k.request into known from rota.key k where k.scope = '' and k.key = submit.key;
      if known.request = hash then
        return known.job_id;
      elsif found then
        raise exception using errcode = 'unique_violation', message = concat('key ', quote_literal(submit.key), ' belongs to job ',
          known.job_id, ', which has another request: use another key, or send the same handler, args, queue, tenant and time');
      end if;
    end loop;
  end if;

  insert into rota.job (id, part, queue, next_run_at, scheduled_for, handler, tenant, args, created_at, order_key)
  values (job, get_byte(uuid_send(job), 15) & 63, target, case when place is null then greatest(due, moment) else '9999-12-29 00:00+00' end,
    due, short_name, submit.tenant, submit.args, moment, submit.order_key);
  if place is not null then
    insert into rota.order_place values (job, submit.order_key, place, submit.release_on_dead is true);
    insert into rota.order_note (order_key) values (submit.order_key);
  end if;
  -- A claim may have passed this time before the caller commits. The schedulers then read again from there.
  perform rota.notify_at_commit(floor(extract(epoch from greatest(case when place is null then due end, moment)))::bigint::text);
  return job;
end $$;

do $$
declare
  grants constant aclitem[] := (select proacl from pg_proc where oid = 'rota.former_submit'::regproc);
  grantee oid;
begin
  if grants is not null then
    revoke execute on function rota.submit from public;
    for grantee in select a.grantee from aclexplode(grants) a loop
      execute 'grant execute on function rota.submit to ' || case when grantee = 0 then 'public' else grantee::regrole::text end;
    end loop;
  end if;
end $$;

drop function rota.former_submit;

create or replace function rota.with_few_logs(errors jsonb) returns jsonb language plpgsql immutable parallel safe as $$
declare
  logged constant text[] := array(
    select (place - 1)::text from jsonb_array_elements(errors) with ordinality e(entry, place) where entry ? 'log' order by place);
begin
  for n in 2 .. cardinality(logged) - 1 loop
    errors := errors #- array[logged[n], 'log'];
  end loop;
  return errors;
end $$;
