-- The indexes that find urgent jobs and runs. Rows without a priority have no entries in the new ones.

create index if not exists job_urgent on rota.job (queue, ((policy -> 'priority')::int), num_nulls(schedule), next_run_at)
  where policy -> 'priority' between '1' and '9' and not paused and next_run_at is not null;
create index if not exists run_urgent on rota.run (queue, ((policy -> 'priority')::int) desc, scheduled_for)
  where policy -> 'priority' between '1' and '9' and ready_at is null and dispatch > 0;
create index if not exists run_urgent_ready on rota.run (queue, ((policy -> 'priority')::int), ready_at)
  where policy -> 'priority' between '1' and '9' and ready_at is not null;
create index if not exists run_urgent_held on rota.run (((policy -> 'priority')::int), limits)
  where policy -> 'priority' between '1' and '9' and waits_for = 'limit';

-- The held runs of each priority form a group of their own.
drop index rota.run_held;
create index run_held on rota.run
  (limits, (case when policy -> 'priority' between '1' and '9' then (policy -> 'priority')::int else 0 end), due_at)
  where waits_for = 'limit';
