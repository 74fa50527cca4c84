-- Adds the facts that let a cancel, a key and a replacement reach every later start. It needs a stop.

create table rota.cancelled_run (           -- runs that were cancelled during an attempt; they get no further one
  job_id uuid not null,                     -- an update of `run` would hold up that attempt, or make its transaction fail
  scheduled_for timestamptz not null,
  reason text not null,
  primary key (job_id, scheduled_for)
);

create table rota.paused_run (              -- runs that were paused when their job had no row; their next start holds them
  job_id uuid not null,                     -- it is apart from `run` for the same reason as `cancelled_run`
  scheduled_for timestamptz not null,
  paused_by text not null,
  paused_at timestamptz not null,
  paused_reason text,
  primary key (job_id, scheduled_for)
);

create table rota.former_key (              -- keys that `on_conflict="keep"` has taken from dead jobs; a redrive gives them back
  job_id uuid primary key,
  scope text not null,
  key text not null,
  request text not null
);

create table rota.latest_start (            -- the latest real start under each rate; sched/model/limits/rates_at_start.py has the rule
  scope text primary key,                   -- a hash of the limit's name, with or without a key
  began timestamptz not null,
  matters timestamptz not null              -- housekeeping deletes the row after this time
) with (fillfactor = 50);

-- Roles get the rights that they have on keys, and on limits.
do $$
declare
  given record;
begin
  for given in
    select a.privilege_type, case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
    from pg_class c, aclexplode(c.relacl) a where c.oid = 'rota.key'::regclass and a.grantee <> c.relowner
  loop
    execute 'grant ' || given.privilege_type || ' on rota.cancelled_run, rota.paused_run, rota.former_key to ' || given.grantee;
  end loop;
  for given in
    select a.privilege_type, case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
    from pg_class c, aclexplode(c.relacl) a where c.oid = 'rota.limits'::regclass and a.grantee <> c.relowner
  loop
    execute 'grant ' || given.privilege_type || ' on rota.latest_start to ' || given.grantee;
  end loop;
end $$;

alter table rota.job add column reported_handler text;
alter table rota.run add column reported_handler text, add column paced boolean not null default false;
alter table rota.dead add column reported_handler text, add column limits text collate "C";
alter table rota.need add column own boolean, add column leaf boolean;
alter table rota.job add column members_paused boolean;
update rota.member set state = 'dead', ended_at = clock_timestamp(), wakes_at = null where state = 'live';
