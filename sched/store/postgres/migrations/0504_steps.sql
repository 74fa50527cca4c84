-- Adds the tables of steps and signals.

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
