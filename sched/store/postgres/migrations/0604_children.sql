-- Lets a step wait for the jobs that it has called, and a submit send a signal.

alter table rota.step add column call_id uuid, add column fingerprints text;
create index step_call on rota.step (call_id) where call_id is not null;

alter table rota.signal add column start text, add column follows boolean not null default false, add column founder boolean not null default false;
create index signal_unread on rota.signal (job_id) where follows and taken_by is null;

-- The function gets more parameters.
drop function if exists rota.add_signal(uuid, timestamptz, text, jsonb, text, text);

-- Roles that may send signals may also pass them on to the next job of their key.
do $$
declare
  given record;
begin
  for given in
    select case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
    from pg_class c, aclexplode(c.relacl) a where a.grantee <> c.relowner and c.oid = 'rota.signal'::regclass and a.privilege_type = 'INSERT'
  loop
    execute 'grant update on rota.signal to ' || given.grantee;
  end loop;
end $$;
