-- Takes a job out of its line, unless it is dead and has to keep its place. Returns whether the next job may start.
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

grant execute on function rota.leave_line to public;
