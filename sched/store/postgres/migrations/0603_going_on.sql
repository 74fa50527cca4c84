-- Lets a run keep its place in its limits while its handler goes on after `ctx.transaction()`.

create table rota.going_on (                -- runs with limits that a block has completed; each counts as running until its handler ends
  fence bigint primary key,
  owner bigint not null,
  limits text collate "C" not null,
  claimed_at timestamptz not null
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0, vacuum_truncate = false);

-- Roles get the rights that they have on runs.
do $$
declare
  given record;
begin
  for given in
    select a.privilege_type, case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
    from pg_class c, aclexplode(c.relacl) a where a.grantee <> c.relowner and c.oid = 'rota.run'::regclass
  loop
    execute 'grant ' || given.privilege_type || ' on rota.going_on to ' || given.grantee;
  end loop;
end $$;
