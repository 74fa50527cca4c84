-- Raises the error of `crossed` (sched/model/job.py) for the submits from SQL.
create or replace function rota.check_key_tenant(key text, tenant text) returns void language plpgsql as $$
begin
  if rota.key_is_crossed('', key, tenant) then
    raise exception using errcode = 'unique_violation', message = concat('key ', quote_literal(key), case when tenant is null
      then ' is in use with a tenant, but this submit has none: give its tenant'
      else concat(' is in use without a tenant, but this submit has tenant ', quote_literal(tenant), ': leave the tenant out') end,
      ', or use another key');
  end if;
end $$;

grant execute on function rota.check_key_tenant to public;
