-- Sends a signal from SQL. It returns false if the job already has it under this key, and runs with the rights of its caller.
create or replace function rota.signal(
  job uuid,
  name text,
  value jsonb default 'null',
  key text default null,
  scheduled_for timestamptz default null    -- names one run of a schedule
) returns boolean language plpgsql set standard_conforming_strings = on as $$
declare
  verdict text;
begin
  if (length(name) between 1 and 200 and name !~ '^\s|\s$') is not true or length(key) not between 1 and 200 or key ~ '^\s|\s$' then
    raise exception using errcode = 'invalid_parameter_value', message = concat('the signal has the name ', quote_nullable(left(name, 210)),
      ' and the key ', quote_nullable(left(key, 210)), ': give texts of 1 to 200 characters, without spaces at their ends');
  elsif octet_length(value::text) > 1048576 then
    raise exception using errcode = 'invalid_parameter_value', message = concat('the value of signal ', quote_literal(name), ' has ',
      octet_length(value::text), ' bytes, the limit is 1048576: send a reference to the data');
  end if;
  verdict := rota.store_signal(job, scheduled_for, name, coalesce(value, 'null'), coalesce(key, gen_random_uuid()::text), session_user);
  if verdict in ('sent', 'duplicate') then
    return verdict = 'sent';
  end if;
  raise exception using
    errcode = case verdict when 'conflict' then 'unique_violation' when 'unknown' then 'undefined_object'
      else 'object_not_in_prerequisite_state' end,
    message = concat('job ', coalesce(job::text, 'null'), case verdict
      when 'conflict' then concat(' has another signal with key ', quote_literal(key), ': use another key')
      when 'unknown' then ' does not exist, or has no such run: give the id that its submit has returned'
      when 'ended' then concat(' has ended, so nothing would receive signal ', quote_literal(name), ': see `rota show`')
      when 'schedule' then ' is a schedule, which has many runs: name one of them with scheduled_for'
      else ' already has 10000 signals, which is the limit: continue in a new job' end);
end $$;

grant execute on function rota.signal to public;
