-- Makes room among a run's errors for one that has a log. sched/model/attempts.py has the same rule.
create function rota.with_few_logs(errors jsonb) returns jsonb language plpgsql immutable parallel safe as $$
begin
  for n in 1 .. coalesce(jsonb_array_length(errors), 0) - 2 loop
    errors := errors #- array[n::text, 'log'];
  end loop;
  return errors;
end $$;

grant execute on function rota.with_few_logs to public;

do $$
begin
  execute replace(pg_get_functiondef('rota.react_to_death'::regproc),
    $old$error -> 'traceback')),$old$, $new$error -> 'traceback')
      || jsonb_strip_nulls(jsonb_build_object('log', error -> 'log'))),$new$);
end $$;
