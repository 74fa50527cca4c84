-- Who changed or paused a job or queue, and why.

alter table rota.job
  add column version integer not null default 1,  -- 1, plus 1 for each change of its definition
  add column changes jsonb,                       -- an array, the latest last: what was done, when, by whom, and why
  add column paused_by text,                      -- null if a scheduler paused it, and not a user
  add column paused_at timestamptz;

alter table rota.queue
  add column paused_by text,
  add column paused_reason text,
  add column paused_at timestamptz;
