-- The policies of single jobs, data that a run keeps between attempts, and who cancelled or redrove it.

alter table rota.job add column policy jsonb;   -- the job's own retry, timeout and expires (seconds after due)

alter table rota.run
  add column policy jsonb,
  add column expires_at timestamptz,    -- too late to begin from then on; null for no limit
  add column checkpoint jsonb,          -- the latest one of its attempts
  add column progress jsonb,            -- the latest report of the running attempt
  add column unknown_since timestamptz, -- when a worker of its queue first lacked its handler
  add column cancel_reason text,        -- who cancelled it, and why
  add column lineage jsonb;             -- an array, one entry for each redrive: when, by whom, and the cause of death
-- Also by queue, so that claims skip the ready runs of full and paused queues.
drop index rota.run_ready;
create index run_ready on rota.run (part, queue, ready_at) where ready_at is not null;
create index run_expires on rota.run (expires_at) where expires_at is not null;

alter table rota.dead add column policy jsonb, add column lineage jsonb;
alter table rota.history add column lineage jsonb;

alter table rota.handler add column options jsonb not null default '{}';  -- its own retry, timeout and isolate
