create table rota.step (                    -- the stored results of a run's steps, and its waits (sched/model/steps.py)
  job_id uuid not null,
  scheduled_for timestamptz not null,
  step_name text not null,
  number integer not null,                  -- its place among the steps of its run
  begun_at timestamptz not null,
  ended_at timestamptz,                     -- null while it waits
  result text,                              -- JSON, exactly as the worker has written it
  until timestamptz,                        -- the end of a wait; 9999-12-01 without a timeout
  signals text[],                           -- the signals that end a wait earlier; empty for a sleep
  signal_name text,                         -- the one that has ended it
  checked_at timestamptz not null default clock_timestamp(),  -- housekeeping looks for its run once this is older than the history
  primary key (job_id, scheduled_for, step_name)
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_cost_delay = 0);
create index step_checked on rota.step (checked_at);
create index step_waiting on rota.step (job_id, scheduled_for) where ended_at is null;

create table rota.signal (
  job_id uuid not null,
  key text not null,                        -- the sender's, or else a random one
  scheduled_for timestamptz,                -- the run that gets it; null for the only run of its job
  signal_name text not null,
  value jsonb not null,
  sent_at timestamptz not null default clock_timestamp(),
  sent_by text not null,
  taken_by text,                            -- the wait that has received it
  checked_at timestamptz not null default clock_timestamp(),  -- as in `step`
  primary key (job_id, key)
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_cost_delay = 0);
create index signal_checked on rota.signal (checked_at);

-- This runs at the commit, so a sender's open transaction holds up no run. It locks the job wherever that is. Otherwise the run could
-- look for the signal and fall asleep before the commit is visible.
create function rota.wake_for_signal() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  moment timestamptz;
begin
  perform from rota.job where id = new.job_id and new.scheduled_for is null for key share;
  perform from rota.dead where job_id = new.job_id and coalesce(scheduled_for = new.scheduled_for, true) for key share;
  perform from rota.run where job_id = new.job_id and coalesce(scheduled_for = new.scheduled_for, true) for no key update;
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

revoke execute on function rota.wake_for_signal from public;

create constraint trigger wake_for_signal after insert on rota.signal deferrable initially deferred
for each row execute function rota.wake_for_signal();

-- Returns a `Verdict` of sched/model/steps.py. One statement reads all places of the job, because it moves between them.
create function rota.add_signal(job uuid, tick timestamptz, name text, given jsonb, own_key text, sender text) returns text
language plpgsql as $$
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
    insert into rota.signal (job_id, key, scheduled_for, signal_name, value, sent_by)
    values (job, own_key, tick, add_signal.name, given, sender) on conflict do nothing;
    if found then
      return 'sent';
    end if;
  end loop;
end $$;

-- Sends a signal from SQL. It returns false if the job already has it under this key, and runs with the rights of its caller.
create function rota.signal(
  job uuid,
  name text,
  value jsonb default 'null',
  key text default null,
  scheduled_for timestamptz default null    -- names one run of a schedule
) returns boolean language plpgsql as $$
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
  verdict := rota.add_signal(job, scheduled_for, name, coalesce(value, 'null'), coalesce(key, gen_random_uuid()::text), session_user);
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
end $$;

grant execute on function rota.add_signal, rota.signal to public;

-- Roles get the rights that they have on runs. Those that may submit may also send signals.
do $$
declare
  given record;
begin
  for given in
    select c.relname, a.privilege_type, case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
    from pg_class c, aclexplode(c.relacl) a
    where a.grantee <> c.relowner and (c.oid = 'rota.run'::regclass or c.oid = 'rota.job'::regclass and a.privilege_type = 'INSERT')
  loop
    execute 'grant ' || given.privilege_type || ' on rota.signal' || case given.relname when 'run' then ', rota.step' else '' end
      || ' to ' || given.grantee;
  end loop;
end $$;
