-- The record of who has paused and resumed queues and limits, and why.

create table rota.pause_change (            -- the latest pauses and resumes of limits (sched/store/common/limits/pause_changes.py)
  id text primary key,
  target text not null,                     -- the name of a limit, queue:NAME or tenant:NAME
  did text not null,                        -- paused or resumed
  changed_by text not null,
  changed_at text not null,                 -- RFC 3339 in UTC
  reason text,
  tenant text                               -- that of a limit tenant:NAME
);

do $$
declare
  given record;
begin
  for given in
    select a.privilege_type, case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
    from pg_class c, aclexplode(c.relacl) a where c.oid = 'rota.limits'::regclass and a.grantee <> c.relowner
  loop
    execute 'grant ' || given.privilege_type || ' on rota.pause_change to ' || given.grantee;
  end loop;
end $$;
