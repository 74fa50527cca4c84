-- Events wait here until a scheduler has published them. Triggers add them in the transaction of the change that they report, so
-- an event exists if and only if its change was committed. `rota events --on` creates the other triggers (sched/store/postgres/upkeep/events.py).

create table rota.event (
  number bigint primary key default nextval('rota.number'),
  type text not null,
  at timestamptz not null default clock_timestamp(),
  job_id uuid,                              -- null for events of queues
  scheduled_for timestamptz,                -- of the run, or of the job's next run
  name text,                                -- of the schedule
  queue text not null,
  handler text,
  tenant text,
  attempts integer,
  reason text
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
