-- Adds the tables of mailboxes, and of the notes of starts.

create table rota.mailbox_lease (           -- one row for each mailbox; sched/store/common/mailboxes.py has the rules
  name text primary key,
  lease uuid not null unique default gen_random_uuid(),  -- changes if the mailbox is kept again after its end
  until timestamptz not null
) with (fillfactor = 50, autovacuum_vacuum_threshold = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_cost_delay = 0);

create table rota.mailbox_binding (
  lease uuid not null,
  exchange text not null,
  routing_key text not null,                -- or a pattern; the sender decides whether it fits
  primary key (exchange, lease, routing_key)
);

create table rota.mailbox_letter (
  lease uuid not null,
  id bigint generated always as identity,
  until timestamptz not null,
  body text not null,
  primary key (lease, id)
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0,
        toast.autovacuum_vacuum_cost_delay = 0);

create table rota.run_start (               -- the latest attempt whose code has started, until housekeeping finds that the run has ended
  job_id uuid not null,                     -- it is apart from `run` for the same reason as `cancelled_run`
  scheduled_for timestamptz not null,
  attempt integer not null,
  primary key (job_id, scheduled_for)
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);

-- Roles get the rights that they have on limits. A role that only submits has none, and a letter can stop a worker.
do $$
declare
  given record;
begin
  for given in
    select a.privilege_type, case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
    from pg_class c, aclexplode(c.relacl) a where c.oid = 'rota.limits'::regclass and a.grantee <> c.relowner
  loop
    execute 'grant ' || given.privilege_type || ' on rota.mailbox_lease, rota.mailbox_binding, rota.mailbox_letter, rota.run_start to '
      || given.grantee;
  end loop;
end $$;
