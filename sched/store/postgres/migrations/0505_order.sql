-- Adds order keys.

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

-- A function cannot get further parameters. So an empty one with the new parameters takes over the grants, and then gets its body.
do $$
declare
  former constant regprocedure := to_regprocedure('rota.submit(text, jsonb, timestamptz, text, text, text, interval)');
  grants constant aclitem[] := (select proacl from pg_proc where oid = former);
  grantee oid;
begin
  if former is null then
    return;
  end if;
  execute concat('drop function ', former);
  create function rota.submit(text, jsonb, timestamptz, text, text, text, interval, text, boolean) returns uuid return null::uuid;
  if grants is not null then
    revoke execute on function rota.submit from public;
    for grantee in select a.grantee from aclexplode(grants) a loop
      execute 'grant execute on function rota.submit to ' || case when grantee = 0 then 'public' else grantee::regrole::text end;
    end loop;
  end if;
end $$;
