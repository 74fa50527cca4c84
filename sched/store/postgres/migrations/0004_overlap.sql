-- Runs that wait for each other, jobs that end after a number of runs, and the number of missed ticks that a run can read.

alter table rota.job
  add column runs_left integer,          -- ticks that may still become runs; null: any number
  add column missed integer default 0;   -- ticks skipped since the last one that became a run; null if too many to count

alter table rota.run
  add column followed boolean not null default false,  -- a buffered run of its job may wait for its end
  add column catchup boolean not null default false,   -- whether it was claimed late
  add column missed integer default 0;                 -- ticks skipped between the previous run and this one; null as above

alter table rota.dead
  add column catchup boolean not null default false,
  add column missed integer default 0;
