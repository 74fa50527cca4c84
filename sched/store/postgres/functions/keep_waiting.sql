create or replace function rota.keep_waiting() returns trigger language plpgsql security definer
set search_path = pg_catalog, pg_temp set enable_seqscan = off as $$
begin
  if exists (select from rota.need where waiter = new.id and outcome is null) then
    raise exception using errcode = 'object_not_in_prerequisite_state', message = concat('job ', new.id,
      ' waits for other jobs, so it cannot become due: see `rota explain`, or cancel it and submit it without needs');
  elsif new.order_key is not null and new.id <> (
      select p.job_id from rota.order_place p where p.order_key = new.order_key order by p.position, p.job_id limit 1) then
    raise exception using errcode = 'object_not_in_prerequisite_state', message = concat('job ', new.id,
      ' waits for its turn, so it cannot become due: see `rota explain`');
  end if;
  return null;
end $$;

revoke execute on function rota.keep_waiting from public;

create or replace trigger keep_waiting after update of next_run_at on rota.job for each row
when (old.next_run_at is null and new.next_run_at is not null) execute function rota.keep_waiting();
