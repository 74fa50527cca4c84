-- The recipients of notices.

create table rota.recipient (               -- one row for each AMQP submit with `notify` (sched/gateway/notices.py)
  id uuid primary key,
  job_id uuid not null,
  reply_to text not null,
  correlation_id text,
  sender_key text not null,                 -- the idempotency key of the submit
  notified text,                            -- the time of the latest death whose notice the broker has confirmed
  pause_s float8 not null,                  -- the time between the last check of the job and the next
  due_at timestamptz not null               -- the time of the next check
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
create index recipient_job on rota.recipient (job_id);
create index recipient_due on rota.recipient (due_at);

-- The ends whose recipients a scheduler has yet to make due. An update of `recipient` could make a user's transaction fail.
create table rota.job_end (
  id bigint generated always as identity primary key,
  job_id uuid not null
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0, vacuum_truncate = false);
