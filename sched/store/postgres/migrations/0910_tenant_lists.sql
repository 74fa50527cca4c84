-- Lists read the rows of one tenant without those of others, and know the schedules that have ended.

-- Rows without a tenant get no entries. Postgres builds the index of history for each day, and for each day that is attached later.
create index if not exists job_tenant on rota.job (tenant, id) where tenant is not null;
create index if not exists run_tenant on rota.run (tenant, scheduled_for, job_id) where tenant is not null;
create index if not exists dead_tenant on rota.dead (tenant, scheduled_for, job_id) where tenant is not null;
create index if not exists history_tenant on rota.history (tenant, scheduled_for, job_id, ended_at) where tenant is not null;

create table rota.ended_schedule (          -- schedules that have left `job`, for as long as the store has one of their runs
  job_id uuid primary key,
  name text,
  tenant text,
  queue text not null,
  handler text not null,
  schedule jsonb,                           -- null if it has ended before Rota 0.8
  ended_at timestamptz not null
);
create index ended_schedule_ended on rota.ended_schedule (ended_at);
create index ended_schedule_tenant on rota.ended_schedule (tenant, ended_at) where tenant is not null;

do $$
declare
  given record;
begin
  for given in
    select a.privilege_type, case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
    from pg_class c, aclexplode(c.relacl) a where c.oid = 'rota.former_name'::regclass and a.grantee <> c.relowner
  loop
    execute 'grant ' || given.privilege_type || ' on rota.ended_schedule to ' || given.grantee;
  end loop;
end $$;

-- Earlier releases have kept only the name of an ended schedule, with a time 14 days after its end.
insert into rota.ended_schedule (job_id, name, tenant, queue, handler, ended_at)
select f.job_id, f.name, r.tenant, r.queue, r.handler, f.until - interval '336 hours'
from rota.former_name f cross join lateral (
  select tenant, queue, handler from rota.run where job_id = f.job_id
  union all select tenant, queue, handler from rota.dead where job_id = f.job_id
  union all select tenant, queue, handler from rota.history where job_id = f.job_id
  limit 1) r
on conflict do nothing;
