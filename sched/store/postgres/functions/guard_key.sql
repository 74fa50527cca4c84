-- Whether a tenant may take a job key: neither it nor a job without a tenant holds that key. If so, this writes the key's
-- guard (see the table `key`). In any case, it locks the row of the guard.
create or replace function rota.guard_key(scope text, key text, tenant text) returns boolean language plpgsql as $$
begin
  insert into rota.key as k (scope, key, request, until)
  values (guard_key.scope, guard_key.key, '', clock_timestamp() + interval '604800 s')
  on conflict on constraint key_pkey do update set job_id = null, request = '', until = excluded.until
    where case when k.job_id is null then not rota.key_is_taken(k.scope, k.key, guard_key.tenant)
      else k.until < clock_timestamp() and not rota.key_lives(k.job_id, k.until) end;
  return found;
end $$;

grant execute on function rota.guard_key to public;
