-- Moves a job's ties, such as `app` and `needs`, from the policy to their own columns. Clients send
-- them as a part of the policy. sched/model/retry_and_policy.py has the same rule in `to_columns`.
create or replace function rota.move_ties() returns trigger language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
begin
  if jsonb_typeof(new.policy) = 'object' then
    new.app := coalesce(new.policy ->> 'app', new.app);
    new.needs := coalesce(new.policy ->> 'needs', new.needs);
    new.predecessor := coalesce((new.policy ->> 'after')::uuid, new.predecessor);
    new.reported_death := coalesce(new.policy ->> 'dead', new.reported_death);
    new.reported_handler := coalesce(new.policy ->> 'dead_handler', new.reported_handler);
    new.policy := nullif(new.policy - '{app,needs,after,dead,dead_handler}'::text[], '{}');
  end if;
  return new;
end $$;

revoke execute on function rota.move_ties from public;

create or replace trigger move_ties before insert or update of policy on rota.job for each row
when (new.policy ?| '{app,needs,after,dead,dead_handler}') execute function rota.move_ties();
