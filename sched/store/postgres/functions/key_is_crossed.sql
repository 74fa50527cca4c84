-- Whether a submit has a tenant while a job without one holds its key, or the reverse.
create or replace function rota.key_is_crossed(scope text, key text, tenant text) returns boolean language plpgsql as $$
#variable_conflict use_variable
declare
  shared record;
begin
  select k.job_id, k.until into shared from rota.key k where k.scope = scope and k.key = key and k.tenant = '';
  if not found then
    return false;
  elsif shared.job_id is null then
    return tenant is null and rota.key_is_taken(scope, key, null);
  end if;
  return tenant is not null and rota.key_is_taken(scope, key, '');
end $$;

grant execute on function rota.key_is_crossed to public;
