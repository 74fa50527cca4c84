-- The table of streams.

create table rota.stream (                  -- the values that runs emit (sched/model/streams.py)
  job_id uuid not null,
  scheduled_for timestamptz not null,
  position bigint not null,
  kind text not null,
  source text not null,                     -- the name of a step; empty for the handler
  value text not null,                      -- JSON, exactly as the worker has written it
  checked_at timestamptz,                   -- as in `step`, but only at position 0
  primary key (job_id, scheduled_for, position)
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_cost_delay = 0);
create index stream_checked on rota.stream (checked_at) where checked_at is not null;

-- Roles get the rights that they have on steps.
do $$
declare
  given record;
begin
  for given in
    select a.privilege_type, case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
    from pg_class c, aclexplode(c.relacl) a where c.oid = 'rota.step'::regclass and a.grantee <> c.relowner
  loop
    execute 'grant ' || given.privilege_type || ' on rota.stream to ' || given.grantee;
  end loop;
end $$;
