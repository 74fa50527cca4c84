-- Refuses a redrive by a client of 0.5 or earlier, if the run is a parent, a child, or a job that a child needs. Such a
-- client could start a child whose parent has gone on without it. A newer client sets `rota.knows_children`.
create function rota.check_children() returns trigger language plpgsql security definer
set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $$
begin
  if exists (select from rota.run where job_id = old.job_id and scheduled_for = old.scheduled_for
      and lineage -> -1 ->> 'died_at' = to_char(old.died_at at time zone 'utc', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"'))
    and exists (
      with recursive above (id) as (select old.job_id union select e.waiter from above a join rota.need e on e.member = a.id)
      select from rota.step where job_id = old.job_id and scheduled_for = old.scheduled_for and call_id is not null
      union all select from rota.step where call_id = any(array(select id from above))) then
    raise exception using errcode = 'check_violation', message = concat('this client is too old to redrive run ', old.job_id,
      ', which takes part in a call of children: upgrade it');
  end if;
  return null;
end $$;

revoke execute on function rota.check_children from public;

create trigger check_children after delete on rota.dead for each row
when (current_setting('rota.knows_children', true) is distinct from 'on') execute function rota.check_children();
