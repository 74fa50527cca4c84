-- Whether a tenant holds a job key. A null tenant stands for any tenant. The function is volatile, so that it sees the submit
-- whose lock its caller has just waited for.
create or replace function rota.key_is_taken(scope text, key text, tenant text) returns boolean language plpgsql as $$
#variable_conflict use_variable
begin
  if tenant is null then
    return exists (select from rota.key k where k.scope = scope and k.key = key and k.tenant > ''
      and (k.until >= clock_timestamp() or rota.key_lives(k.job_id, k.until)));
  end if;
  return exists (select from rota.key k where k.scope = scope and k.key = key and k.tenant = tenant
    and (k.until >= clock_timestamp() or rota.key_lives(k.job_id, k.until)));
end $$;

grant execute on function rota.key_is_taken to public;
