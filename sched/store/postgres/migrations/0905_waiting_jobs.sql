-- Stores in `waits_for` why a job waits. It replaces the flag `held` and two reserved due times.

drop index rota.job_due, rota.job_schedule, rota.job_held;
alter table rota.job add column waits_for text, alter column next_run_at drop not null;

-- A job without needs or an order key may have a reserved time as its own.
update rota.job set waits_for = case when held then 'limit' when needs is not null then 'jobs' else 'turn' end,
  next_run_at = case when held then next_run_at end
where held or needs is not null and next_run_at = '9999-12-30 00:00+00' or order_key is not null and next_run_at = '9999-12-29 00:00+00';

alter table rota.job drop column held;
create index job_due on rota.job (part, queue, next_run_at) where schedule is null and not paused and next_run_at is not null;
create index job_schedule on rota.job (queue, next_run_at) where schedule is not null and not paused and waits_for is null;
create index job_waiting on rota.job (waits_for, queue) where waits_for is not null and not paused;

do $$ begin
  if exists (select from rota.job) then  -- the statistics of an empty table would mislead the planner
    analyze rota.job (waits_for, next_run_at);
  end if;
end $$;
