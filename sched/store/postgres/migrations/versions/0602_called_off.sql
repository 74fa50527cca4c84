-- Whether a job was replaced, or cancelled during an attempt. Such a job never blocks its line. This waits for no lock.
create function rota.is_called_off(job uuid) returns boolean language plpgsql stable set enable_seqscan = off as $$
begin
  return exists (select from rota.replaced_job where job_id = job) or exists (select from rota.cancelled_run where job_id = job);
end $$;

grant execute on function rota.is_called_off to public;

create or replace function rota.leave_line(job uuid, dead boolean) returns boolean language plpgsql set enable_seqscan = off as $$
begin
  dead := dead and not rota.is_called_off(job);
  with gone as (delete from rota.order_place where job_id = job and (release_on_dead or not dead) returning order_key)
  insert into rota.order_note (order_key) select order_key from gone;
  if found then
    return true;
  elsif dead then
    update rota.order_place set died = true where job_id = job;
  end if;
  return false;
end $$;
