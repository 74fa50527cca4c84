-- Drops all logs of a run but the first and the latest, before an error with a log is added. sched/model/attempts.py
-- has the same rule.
create or replace function rota.with_few_logs(errors jsonb) returns jsonb language plpgsql immutable parallel safe as $$
declare
  logged constant text[] := array(
    select (place - 1)::text from jsonb_array_elements(errors) with ordinality e(entry, place) where entry ? 'log' order by place);
begin
  for n in 2 .. cardinality(logged) - 1 loop
    errors := errors #- array[logged[n], 'log'];
  end loop;
  return errors;
end $$;

grant execute on function rota.with_few_logs to public;
