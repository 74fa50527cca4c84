-- `rota.submit` takes a priority, a deadline and an on_late.

-- A function cannot get further parameters. So an empty one with the new parameters takes over the grants, and then gets its body.
do $$
declare
  former constant regprocedure := to_regprocedure('rota.submit(text, jsonb, timestamptz, text, text, text, interval, text, boolean)');
  grants constant aclitem[] := (select proacl from pg_proc where oid = former);
  grantee oid;
begin
  if former is null then
    return;
  end if;
  execute concat('drop function ', former);
  create function rota.submit(text, jsonb, timestamptz, text, text, text, interval, text, boolean, integer, interval, text)
    returns uuid return null::uuid;
  if grants is not null then
    revoke execute on function rota.submit from public;
    for grantee in select a.grantee from aclexplode(grants) a loop
      execute 'grant execute on function rota.submit to ' || case when grantee = 0 then 'public' else grantee::regrole::text end;
    end loop;
  end if;
end $$;
