-- NOTIFY holds one lock of the server until the commit is durable, and forbids PREPARE TRANSACTION. So statements that may run in a
-- user's transaction call notify_at_commit, and a deferred trigger decides at the commit (docs/decisions/0018).
create unlogged table rota.notice (         -- always empty: its rows only start the trigger
  note text not null,                       -- a notification for the schedulers. A number is the second in which a job is due
  delays integer not null                   -- how often SET CONSTRAINTS has fired the trigger too early
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 0, vacuum_truncate = false);
