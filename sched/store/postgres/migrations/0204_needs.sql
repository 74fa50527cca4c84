-- The table of the jobs that other jobs need.

create table rota.need (                    -- one row for each job that another job needs; sched/model/needs.py has the rules
  waiter uuid not null,
  place integer not null,                   -- the position of the member among the needs
  member uuid not null,
  regardless boolean not null,              -- the waiter runs whatever the outcome is
  outcome text,                             -- null until a scheduler has seen the member end
  reason text,                              -- this and the result are copies, because the waiter can outlast the member's history
  result jsonb,
  checked_at timestamptz,                   -- only in place 0: when housekeeping last found the waiter
  primary key (waiter, place, member)
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_cost_delay = 0);
create index need_open on rota.need (waiter, place, member) where outcome is null;
create index need_member on rota.need (member);
create index need_checked on rota.need (checked_at) where checked_at is not null;
