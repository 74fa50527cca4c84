-- Refuses a redrive by a client of 0.5 or earlier, which does not know --still-wanted. A newer client sets `rota.knows_children`.
-- If the run is a parent, a child, or a job that a child needs, a child could start whose parent has gone on without it.
-- If it has acted outside its steps, the redrive could repeat or contradict an undoing.
create or replace function rota.check_children() returns trigger language plpgsql security definer
set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $$
declare
  why text;
begin
  if not exists (select from rota.run where job_id = old.job_id and scheduled_for = old.scheduled_for
      and lineage -> -1 ->> 'died_at' = to_char(old.died_at at time zone 'utc', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"')) then
    return null;
  elsif exists (
      with recursive above (id) as (select old.job_id union select e.waiter from above a join rota.need e on e.member = a.id)
      select from rota.step where job_id = old.job_id and scheduled_for = old.scheduled_for and call_id is not null
      union all select from rota.step where call_id = any(array(select id from above))) then
    why := 'takes part in a call of children';
  elsif old.errors -> -1 -> 'acted_outside' is not null or exists (
      select from rota.step where job_id = old.job_id and scheduled_for = old.scheduled_for
        and call_of = 'a submit, signal or commit outside the steps') then
    why := 'has submitted, signalled or committed outside its steps';
  else
    return null;
  end if;
  raise exception using errcode = 'check_violation',
    message = concat('this client is too old to redrive run ', old.job_id, ', which ', why, ': upgrade it');
end $$;
