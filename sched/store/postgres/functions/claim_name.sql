-- Whether a new schedule may take a name. Tenants can share a name with each other, but not with a job without a
-- tenant. No index can say that, so the submits of a new name wait in line for a row among the job keys. They
-- update the row, so that a transaction with an older snapshot gets a serialization failure.
create or replace function rota.claim_name(name text, tenant text) returns boolean language plpgsql as $$
#variable_conflict use_variable
begin
  if exists (select from rota.job j where j.name = name and coalesce(j.tenant, '') in ('', coalesce(tenant, ''))) then
    return false;
  end if;
  insert into rota.key (scope, key, request, until)
  values ('names of schedules', encode(sha256(convert_to(name, 'UTF8')), 'hex'), '', clock_timestamp())
  on conflict on constraint key_pkey do update set until = excluded.until;
  if tenant is null then
    return not exists (select from rota.job j where j.name = name);
  end if;
  return not exists (select from rota.job j where j.name = name and coalesce(j.tenant, '') = '');
end $$;

grant execute on function rota.claim_name to public;
