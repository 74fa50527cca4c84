-- Deadlines, and the runs that have missed theirs.

create table rota.watch (                   -- jobs and extra runs with a deadline that is yet to be checked (sched/model/deadlines.py)
  job_id uuid not null,
  extra text not null,                      -- the tick of a triggered or backfilled run; empty for all other ticks of the job
  policy text not null,                     -- the job's policy as JSON, which history does not keep
  due_at timestamptz not null,              -- the time of the next check
  since timestamptz not null,               -- when the job got this deadline, or when the extra run was created
  low_at timestamptz not null,              -- the next check needs no row of an earlier tick
  judged_at timestamptz,                    -- the latest tick that has been judged
  primary key (job_id, extra)
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
create index watch_due on rota.watch (due_at);

create table rota.late (                    -- late runs and overdue schedules (sched/store/common/late_runs.py)
  id uuid primary key,                      -- also the id of its `on_late` job, if it has one
  job_id uuid not null,
  scheduled_for timestamptz not null,
  deadline_at timestamptz not null,
  handler text not null,
  queue text not null,
  tenant text,
  ticks integer,                            -- the ticks for which it stands; 0 if an earlier row counts it, null if too many to count
  overdue boolean not null,                 -- the deadline is that of the schedule's `expect`
  policy text,                              -- as in `watch`, until it is reported
  reported_at timestamptz,
  reason text                               -- why it was late at that time
);
create index late_job on rota.late (job_id, scheduled_for);
create index late_reported on rota.late (reported_at);

do $$
declare
  given record;
begin
  for given in
    select a.privilege_type, case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
    from pg_class c, aclexplode(c.relacl) a where c.oid = 'rota.pause'::regclass and a.grantee <> c.relowner
  loop
    execute 'grant ' || given.privilege_type || ' on rota.watch, rota.late to ' || given.grantee;
  end loop;
end $$;
