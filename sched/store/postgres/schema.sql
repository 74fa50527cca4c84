-- The tables of the Postgres store, for reading. The folder `functions` has the functions and triggers. This file shows the version
-- under FIRST ROWS, and each release brings it up to date. tests/store/schema/test_schema.py compares it with a migrated store.
--
-- `job` holds future work, `run` live runs, `history` ended runs, and `dead` runs that failed for good. A column that they share has its
-- comment only where it first appears. A job id and a `scheduled_for` identify a run.
--
-- The table `member` has the nodes. docs/glossary.md defines the terms.
--
-- Contents: jobs and runs; keys, pauses, limits and rights; what workers announce; nodes and upkeep; the broker;
-- mailboxes and starts; events; notices; needs; order keys; waking the schedulers; steps and signals; first rows.

create schema rota;

create sequence rota.number cache 1;        -- for dispatch numbers, fences and events; the numbers are only compared


-- JOBS AND RUNS

-- Rows enter and leave `job` and `run` within seconds, and every claim reads the dead entries at the start of an index. So both tables
-- are vacuumed early and without pauses.
create table rota.job (
  id uuid primary key,
  part smallint not null,                   -- the partition: the last byte of id & 63; schedulers divide the partitions among them
  name text,
  request text,                             -- a hash of the request, for jobs with a name
  -- What runs.
  queue text not null,
  handler text not null,
  args jsonb not null,
  json_order text,                           -- the order of the keys in `args` and `meta`, as JSON (sched/store/postgres/json_order.py)
  policy jsonb,                             -- the job's own options, such as retry and priority; and the meta and trace of its submit
  tenant text,
  submitter text,                           -- the AMQP user; empty for a message without user_id, null for other submits
  order_key text,                           -- jobs with the same order key run one at a time; see the table `order_place`
  -- Its ties to an app and to other jobs.
  app text,                                 -- the app whose code declares the schedule; `rota apply` changes only these
  needs text,                               -- while it waits for the jobs in the table `need`: whether it needs their `success` or `end`
  predecessor uuid,                         -- the running job that this job has replaced, and whose end it waits for
  -- The dead run whose on_dead has caused this job. If this job dies, too, its handler's on_dead is called only if that
  -- run has succeeded since.
  reported_death text,
  -- That run's handler. If this job runs it, too, the jobs that it submits get its own run as reported_death.
  reported_handler text,
  -- When it runs.
  schedule jsonb,                           -- null for one-off jobs
  scheduled_for timestamptz not null,       -- the nominal time of the next run
  next_run_at timestamptz,                  -- when that run is due (jitter moves it); null while the job waits for `jobs` or its `turn`
  waits_for text,                           -- `jobs`: those in the table `need`; `turn`: the earlier jobs of its order key;
                                            -- `limit`: the end of one of the schedule's runs; null if it waits only for its time
  runs_left integer,                        -- ticks that may still become runs; null for any number
  missed integer default 0,                 -- ticks skipped since the last one that became a run; null if too many to count
  zone_data text collate "C",               -- the zone rules and the calendar that computed scheduled_for (sched/timing/recompute.py)
  ahead timestamptz[],                      -- two times; the ticks between them have run early, while the server's clock was ahead
  -- What happened to it.
  created_at timestamptz not null,
  version integer not null default 1,       -- 1, plus 1 for each change of its definition
  changes jsonb,                            -- an array, the latest last: what was done, when, by whom, and why
  paused boolean not null default false,    -- the table `pause` says who paused it, when and why
  members_paused boolean,                   -- its members are paused with it, including those that are added during the pause
  runs integer,                             -- ticks that have become runs; null before the first
  -- The checks refuse rows, written by hand, that would make a whole claim fail.
  constraint job_args check (jsonb_typeof(args) = 'object'),
  constraint job_policy check (jsonb_typeof(policy) = 'object' and coalesce(policy -> 'expires' between '0' and '10000000000', true)),
  constraint job_runs check (runs_left >= 0),
  constraint job_times check (
    least(scheduled_for, next_run_at) >= '0001-01-01 00:00+00' and greatest(scheduled_for, next_run_at) < '10000-01-01 00:00+00')
) with (fillfactor = 80, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02,
        autovacuum_vacuum_cost_delay = 0, autovacuum_analyze_scale_factor = 0.1);
create index job_due on rota.job (part, queue, next_run_at) where schedule is null and not paused and next_run_at is not null;
create index job_schedule on rota.job (queue, next_run_at) where schedule is not null and not paused and waits_for is null;
-- `not paused` also keeps the planner from reading this index to find one waiting job by its id.
create index job_waiting on rota.job (waits_for, queue) where waits_for is not null and not paused;
-- The indexes of tenants serve lists and erasure. Rows without a tenant have no entries.
create index job_tenant on rota.job (tenant, id) where tenant is not null;
create index job_paused on rota.job (queue) where paused;
-- Only urgent jobs and runs, which have a priority, have entries in the indexes with `urgent` in their names.
create index job_urgent on rota.job (queue, ((policy -> 'priority')::int), num_nulls(schedule), next_run_at)
  where policy -> 'priority' between '1' and '9' and not paused and next_run_at is not null;
create index job_expect on rota.job (id) where policy ? 'expect';
create index job_zone_data on rota.job (coalesce(zone_data, '')) where schedule ? 'tz';
create index job_calendar on rota.job ((schedule ->> 'calendar'), id) where schedule ? 'calendar';
create unique index job_name on rota.job (name, coalesce(tenant, '')) where name is not null;

create table rota.run (
  job_id uuid not null,
  scheduled_for timestamptz not null,
  part smallint not null,
  state text not null constraint run_state check (state in ('waiting', 'running', 'retrying', 'held', 'sleeping')),
  -- Copied from the job.
  queue text not null,
  handler text not null,
  args jsonb not null,
  json_order text,
  policy jsonb,
  tenant text,
  submitter text,
  order_key text,
  app text,
  predecessor uuid,
  reported_death text,
  reported_handler text,
  -- The claim.
  due_at timestamptz not null,
  claimed_at timestamptz not null,
  expires_at timestamptz,                   -- no attempt may begin after this time; null for no limit
  catchup boolean not null default false,   -- whether it was claimed late
  missed integer default 0,                 -- ticks skipped between the previous run and this one
  limit_group text collate "C",             -- a JSON array: the queue, and each limit with the run's key.
                                            -- The gate job:ID is open while that job has no run under way.
                                            -- It is text, so that an index groups equal values, and finds them by prefix
  paced boolean not null default false,     -- one of its limits had a rate or hours when it was published, so its begin has to check them
  -- The message.
  waits_for text,                           -- why the run has no message: 'limit' or 'pause' while it is held, 'turn' while it waits behind
                                            -- its order key after a redrive, and 'time' or 'signal' while it sleeps with or without a timeout.
                                            -- Null if at most `ready_at` or `retry_at` delays it
  ready_at timestamptz,                     -- a scheduler gives the run a new dispatch number then; null if none is planned
  dispatch bigint,                          -- the number in the run's one valid message; null if it has none
  scheduler bigint,                         -- the scheduler that gave this number
  dispatched_at timestamptz,                -- when the run last got a new number; for its first number, see claimed_at
  audits smallint not null default 0,       -- how often its message was assumed lost
  unknown_since timestamptz,                -- when a worker of its queue first lacked its handler
  -- The attempts.
  owner bigint,                             -- the worker that runs it
  fence bigint,                             -- the fence of the attempt that may write
  begun_at timestamptz,
  attempt integer not null default 0,       -- attempts spent, including the running one
  losses smallint not null default 0,       -- workers lost since the claim or redrive
  errors jsonb,                             -- an array, one entry for each failed or interrupted attempt
  retry_at timestamptz,                     -- when its retry is due, or its sleep ends
  checkpoint jsonb,                         -- the latest checkpoint of its attempts; if null, the table `run_checkpoint` may have one
  -- What users did to it.
  cancel_requested boolean not null default false,
  cancel_reason text,                       -- who cancelled it, and why
  lineage jsonb,                            -- an array, one entry for each redrive: when, by whom, and the cause of death
  backfill text,                            -- who has backfilled the tick, and why it was missed; null for other runs
  promoted_at timestamptz,                  -- since when a held backfilled run goes before the next tick of its schedule
  primary key (job_id, scheduled_for),
  constraint run_owned check ((state = 'running') = (owner is not null and fence is not null)),
  constraint run_retry check (state = 'sleeping' or (state = 'retrying') = (retry_at is not null))
) with (fillfactor = 50, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02,
        autovacuum_vacuum_cost_delay = 0, autovacuum_analyze_scale_factor = 0.1);
-- `not valid`: Postgres checks every write, but has not scanned the rows that an upgraded store already had.
alter table rota.run
  add constraint run_held check ((state = 'held') = (waits_for in ('limit', 'pause') is true)) not valid,
  add constraint run_counts check (attempt between -1000000000 and 1000000000 and losses between 0 and 1000) not valid,
  add constraint run_lists check (jsonb_typeof(errors) = 'array' and jsonb_typeof(lineage) = 'array') not valid,
  add constraint run_times check (
    least(scheduled_for, due_at, claimed_at, dispatched_at, begun_at, retry_at, ready_at, expires_at, unknown_since)
      >= '0001-01-01 00:00+00'
    and greatest(scheduled_for, due_at, claimed_at, dispatched_at, begun_at, retry_at, ready_at, expires_at, unknown_since)
      < '10000-01-01 00:00+00') not valid;
-- The indexes find held runs by `waits_for`. No index mentions `state`, so that the update of a begin stays heap-only.
create index run_ready on rota.run (part, queue, ready_at) where ready_at is not null;
create index run_claimed on rota.run (claimed_at) where waits_for is null;
create index run_slots on rota.run (limit_group) where limit_group is not null and waits_for is null;
create index run_earlier on rota.run (queue, scheduled_for)
  where (limit_group is not null or order_key is not null) and ready_at is null and dispatch > 0;
create index run_waiting on rota.run (waits_for, ready_at) where waits_for <> 'limit';
create index run_urgent on rota.run (queue, ((policy -> 'priority')::int) desc, scheduled_for)
  where policy -> 'priority' between '1' and '9' and ready_at is null and dispatch > 0;
create index run_urgent_ready on rota.run (queue, ((policy -> 'priority')::int), ready_at)
  where policy -> 'priority' between '1' and '9' and ready_at is not null;
create index run_urgent_held on rota.run (((policy -> 'priority')::int), limit_group)
  where policy -> 'priority' between '1' and '9' and waits_for = 'limit';
create index run_held on rota.run
  (limit_group, (case when policy -> 'priority' between '1' and '9' then (policy -> 'priority')::int else 0 end), due_at)
  where waits_for = 'limit';
create index run_held_until on rota.run (expires_at) where waits_for in ('limit', 'pause') and expires_at is not null;
create index run_tenant on rota.run (tenant, scheduled_for, job_id) where tenant is not null;

-- One partition for each day. A row never changes.
-- create_history_days.py creates the days, and upkeep/drop_old_history.py drops them.
create table rota.history (
  job_id uuid not null,
  scheduled_for timestamptz not null,
  ended_at timestamptz not null,
  outcome text not null,
  reason text,
  result jsonb,                             -- JSON null if a worker of 0.6 has lost it
  result_order text,                        -- the order of the keys in `result`
  queue text not null,
  handler text not null,
  args jsonb not null,
  json_order text,
  tenant text,
  submitter text,
  order_key text,
  due_at timestamptz not null,
  claimed_at timestamptz,
  owner bigint,
  fence bigint,
  begun_at timestamptz,
  attempt integer not null,
  losses smallint not null,
  errors jsonb,
  lineage jsonb,
  backfill text
) partition by range (ended_at);
alter table rota.history replica identity full;  -- logical replication needs this for a table without a primary key
create index history_latest on rota.history (job_id, ended_at);
create index history_tenant on rota.history (tenant, scheduled_for, job_id, ended_at) where tenant is not null;
create index history_ended on rota.history using brin (ended_at) with (pages_per_range = 32, autosummarize = on);

-- A row has all that a redrive needs to make a live run again, except its checkpoint.
create table rota.dead (
  job_id uuid not null,
  scheduled_for timestamptz not null,
  part smallint not null,
  died_at timestamptz not null,
  reason text not null,
  queue text not null,
  handler text not null,
  args jsonb not null,
  json_order text,
  policy jsonb,
  tenant text,
  submitter text,
  order_key text,
  app text,
  predecessor uuid,
  reported_death text,
  reported_handler text,
  due_at timestamptz not null,
  claimed_at timestamptz not null,
  catchup boolean not null default false,
  missed integer default 0,
  owner bigint,
  fence bigint,
  begun_at timestamptz,
  attempt integer not null,
  losses smallint not null,
  errors jsonb,
  lineage jsonb,
  backfill text,
  limit_group text collate "C",             -- shows whether the run may overlap others, even after its schedule has ended
  primary key (job_id, scheduled_for)
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_cost_delay = 0);
create index dead_queue on rota.dead (queue, died_at);
create index dead_tenant on rota.dead (tenant, scheduled_for, job_id) where tenant is not null;

create table rota.ended_schedule (          -- schedules that have left `job`, for as long as the store has one of their runs
  job_id uuid primary key,
  name text,
  tenant text,
  queue text not null,
  handler text not null,
  schedule jsonb,                           -- null if it has ended before Rota 0.8
  ended_at timestamptz not null
);
create index ended_schedule_ended on rota.ended_schedule (ended_at);
create index ended_schedule_tenant on rota.ended_schedule (tenant, ended_at) where tenant is not null;

create table rota.calendar (                -- the calendars that schedules can name, besides the codes of the package `holidays`
  name text primary key,
  definition text not null                  -- JSON: its base, its closed and open days, and its weekend
);

create table rota.run_checkpoint (          -- the latest checkpoint that a block has committed for a tick; it outlasts a death
  job_id uuid not null,
  scheduled_for timestamptz not null,
  value jsonb not null,
  json_order text,                           -- the order of the keys in `value`
  primary key (job_id, scheduled_for)
);

-- The latest progress report of an attempt, until housekeeping finds that the attempt has ended.
-- It is not in `run`, because an update there would make the handler's REPEATABLE READ transaction fail.
create table rota.run_progress (
  fence bigint primary key,
  job_id uuid not null,
  report jsonb not null
);


-- KEYS, PAUSES, LIMITS AND RIGHTS

-- Each tenant has its own keys and names. In the tables of keys and names, an empty `tenant` stands for none.
-- While tenants have a key, a row without a tenant and without a job guards that key. A submit without a tenant runs
-- into the guard, and only then has to look for tenants. A submit with a tenant locks the guard first
-- (functions/guard_key.sql).
create table rota.key (                     -- job keys
  scope text not null,                      -- the AMQP sender whose message id is the key; empty for a key that a user has given
  key text not null,
  job_id uuid,                              -- null for a guard, and for the lock of a name (functions/claim_name.sql)
  request text not null,                    -- a hash of the request; another request with the same key is refused
  until timestamptz not null,               -- when the key expires, unless `rota.key_lives`
  tenant text not null default '',
  primary key (scope, key, tenant)
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
create index key_until on rota.key (until);

create table rota.former_name (             -- the names of schedules that have ended, so that people can still find them
  name text not null,
  job_id uuid not null,
  until timestamptz not null,
  tenant text not null default '',
  primary key (name, tenant)
);

create table rota.applied_schedule (        -- what `rota apply` remembers of a declared schedule, also after it has ended
  name text not null,
  memories jsonb not null,                  -- by app: the latest job, its request, the runs that it has made, and its pause
  tenant text not null default '',          -- only for the memory of an upsert; an app can give its schedule another tenant
  primary key (name, tenant)
);

create table rota.replaced_job (            -- jobs that `on_conflict="replace"` has replaced while they ran or were dead
  job_id uuid primary key,                  -- this job gets no further attempt
  replacement uuid not null
);
create index replaced_by on rota.replaced_job (replacement);

create table rota.cancelled_run (           -- runs that were cancelled during an attempt; they get no further one
  job_id uuid not null,                     -- not in `run`: an update there would block that attempt, or make its transaction fail
  scheduled_for timestamptz not null,
  reason text not null,
  primary key (job_id, scheduled_for)
);

-- All pauses (sched/store/pauses.py). A run has one of its own only after its job has left `job`, and is held instead of starting
-- again. That pause is not in `run`, for the same reason as `cancelled_run`. The pause of a queue is that of its limit queue:NAME.
create table rota.pause (
  kind text not null,                       -- job, run or limit
  target text not null,                     -- the job's id, JOB@TICK, or the name of a row of `limits`
  paused_by text,                           -- null if a scheduler paused a job whose schedule it cannot compute
  paused_at timestamptz,
  paused_reason text,
  paused_until timestamptz,                 -- null if it lasts until a resume; only the pause of a limit can end by itself
  primary key (kind, target)
);

create table rota.former_key (              -- keys that `on_conflict="keep"` has taken from dead jobs; a redrive gives them back
  job_id uuid primary key,
  scope text not null,
  key text not null,
  request text not null,
  tenant text not null default ''
);

create table rota.key_runner (              -- for a key, the job that was running when it was replaced; later jobs wait for it
  scope text not null,
  key text not null,
  job_id uuid not null,
  tenant text not null default '',
  primary key (scope, key, tenant)
);

create table rota.queue (
  name text primary key,
  cap integer not null default 20000,       -- the most runs that are published but have not begun
  created_at timestamptz not null default clock_timestamp(),
  paused boolean not null default false     -- the table `pause` has a pause without an end for the limit queue:NAME
);

-- A run that has limits is `held` until each of them has room, and while it is paused.
create table rota.limits (
  name text primary key,                    -- the name of a limit in the code, queue:NAME or tenant:NAME
  handlers text[] not null default '{}',
  key text,                                 -- the argument whose value is a run's key in this limit, or the word tenant
  code jsonb not null default '{}',         -- the rules from the code
  own jsonb not null default '{}',          -- the rules that users have set, which override them
  gauge_state jsonb not null default '{}'   -- its circuit breaker, and which key is served next
) with (fillfactor = 50);

create table rota.pause_change (            -- the latest pauses and resumes of limits (sched/store/common/limits/pause_changes.py)
  id text primary key,
  target text not null,                     -- the name of a limit, queue:NAME or tenant:NAME
  did text not null,                        -- paused or resumed
  changed_by text not null,
  changed_at text not null,                 -- RFC 3339 in UTC
  reason text,
  tenant text                               -- that of a limit tenant:NAME
);

create table rota.latest_start (            -- when a run last began under each rate limit; sched/model/limits/rates_at_start.py has the rule
  scope text primary key,                   -- a hash of the limit's name, with or without a key
  began timestamptz not null,
  matters timestamptz not null,             -- housekeeping deletes the row after this time
  cost float8 not null default 1            -- what the rate has to cover from `began` on, if its limit has a cost
) with (fillfactor = 50);

create table rota.regating (                -- one row while schedulers apply a change of limits to the held runs
  only_row boolean primary key default true constraint regating_once check (only_row),
  after_job uuid,                           -- with after_tick, the last run that they have seen
  after_tick timestamptz,
  again boolean not null                    -- another pass over the held runs has to follow
);

create table rota.access (                  -- the rights of AMQP users
  amqp_user text not null,                  -- an AMQP user, or * for every sender
  action text not null constraint access_action check (action in ('submit', 'change', 'redrive')),
  handler text,                             -- null matches every handler except rota_command, which runs shell commands
  queue text,                               -- null for all
  tenant text                               -- null for all, empty for jobs without a tenant
);
alter table rota.access replica identity full;
create unique index access_once on rota.access (amqp_user, action, coalesce(handler, ''), coalesce(queue, ''), coalesce(tenant, '*'));

create table rota.expected (                -- schedules whose policy has an `expect`
  job_id uuid primary key,
  expect double precision not null,         -- the longest time without a successful run, in seconds
  since timestamptz not null,               -- its latest success, or the time from which it is watched
  overdue_at timestamptz                    -- null if it is not overdue
) with (fillfactor = 50);

create table rota.watch (                   -- jobs and extra runs with a deadline that is yet to be checked (sched/model/deadlines.py)
  job_id uuid not null,
  extra text not null,                      -- the tick of a triggered or backfilled run; empty for all other ticks of the job
  policy text not null,                     -- the job's policy as JSON, which history does not keep
  due_at timestamptz not null,              -- the time of the next check
  since timestamptz not null,               -- when the job got this deadline, or when the extra run was created
  low_at timestamptz not null,              -- the next check needs no row of an earlier tick
  judged_at timestamptz,                    -- the latest tick that has been judged
  primary key (job_id, extra)
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
create index watch_due on rota.watch (due_at);

create table rota.late (                    -- late runs and overdue schedules (sched/store/common/late_runs.py)
  id uuid primary key,                      -- also the id of its `on_late` job, if it has one
  job_id uuid not null,
  scheduled_for timestamptz not null,
  deadline_at timestamptz not null,
  handler text not null,
  queue text not null,
  tenant text,
  ticks integer,                            -- the ticks for which it stands; 0 if an earlier row counts it, null if too many to count
  overdue boolean not null,                 -- the deadline is that of the schedule's `expect`
  policy text,                              -- as in `watch`, until it is reported
  reported_at timestamptz,
  reason text                               -- why it was late at that time
);
create index late_job on rota.late (job_id, scheduled_for);
create index late_reported on rota.late (reported_at);


-- WHAT WORKERS ANNOUNCE

create table rota.handler (
  name text not null,
  app text not null,
  queue text not null,
  args_schema jsonb not null,
  options jsonb not null default '{}',      -- such as its own retry, timeout and isolate
  seen_at timestamptz not null,             -- when a worker last announced it
  declarations jsonb,                       -- its limit, on_dead and on_cancel in each version of the app, with the workers of that version
  primary key (name, app)
);

create table rota.served (                  -- the queues that the workers of each app serve
  queue text not null,
  app text not null,
  seen_at timestamptz not null,
  primary key (queue, app)
);


-- NODES AND UPKEEP

-- `member` and `duty` have a few rows that are updated every second. They fit into a page or two if dead ones are removed quickly.
create table rota.member (                  -- schedulers and workers
  id bigint generated always as identity primary key,
  kind text not null,
  state text not null default 'live' constraint member_state check (state in ('live', 'left', 'dead')),
  host text not null,
  pid integer not null,
  version text not null,
  started_at timestamptz not null default clock_timestamp(),
  beat_at timestamptz not null default clock_timestamp(),
  lease_s double precision not null default 15,  -- a node whose last heartbeat is older than this can be declared dead
  ended_at timestamptz,
  watermark bigint not null default 0,      -- the broker has confirmed all its dispatches up to this number
  wakes_at timestamptz,                     -- infinity while a scheduler is asleep, so that clients notify it
  stats jsonb not null default '{}',        -- counters, current runs, and reasons why it is degraded
  trends jsonb                              -- a day of a worker's figures for the console, packed (sched/model/trends.py)
) with (fillfactor = 50, autovacuum_vacuum_threshold = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_cost_delay = 0);
create index member_live on rota.member (id) where state = 'live';
create index member_ended on rota.member (ended_at) where state <> 'live';

create table rota.duty (                    -- tasks that one scheduler at a time performs, while it locks the task's row.
                                            -- Handlers that add existing jobs to a batch update the row `edges`, so they run one at a time.
                                            -- The row `turns` is the lock of limits (`lock_limits`)
  name text primary key,
  ran_at timestamptz not null default to_timestamp(0),
  told jsonb,                               -- the results of its last round
  low timestamptz,                          -- only for recovery: no live run was claimed earlier, so sweeps read from here
  looked_at timestamptz                     -- only for recovery: when a sweep last scanned the runs; null makes the next sweep scan
) with (fillfactor = 50, autovacuum_vacuum_threshold = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_cost_delay = 0);

-- The store's id, in one row. Nodes compare it with the id that is recorded in the broker, so that two stores cannot
-- share one.
create table rota.store (id uuid not null default gen_random_uuid());
alter table rota.store replica identity full;
create unique index store_once on rota.store ((true));

create table rota.migration (               -- one row, which `rota migrate` writes
  version_num varchar(32) not null constraint migration_pkc primary key,  -- the latest migration that has run
  functions text,                           -- a digest of the files of the SQL functions
  release text                              -- the release that has applied them
);


-- THE BROKER

create table rota.broker_in_use (           -- one row: the broker that all nodes use
  only_row boolean primary key default true constraint broker_once check (only_row),
  name text not null,
  since bigint not null default 0           -- messages with a lower dispatch number were sent to a former broker
);

-- The other three tables are empty unless that broker is the store itself (sched/broker/postgres).
create table rota.broker_queue (name text primary key);

create table rota.broker_message (
  id bigint generated always as identity primary key,
  queue text not null,                      -- the queue's name in the broker, such as rota.q.mail
  redelivered boolean not null default false,
  visible_at timestamptz not null,          -- no consumer takes it before this time
  holder uuid,                              -- the consumer that has taken it
  properties json not null constraint message_properties check (json_typeof(properties) = 'object'),
  body bytea not null
) with (fillfactor = 50, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0,
        toast.autovacuum_vacuum_cost_delay = 0);
-- With a plain `id`, the planner may read this whole index to find one message.
create index broker_message_waiting on rota.broker_message (queue, redelivered, visible_at, (id + 0));

create table rota.broker_consumer (
  id uuid primary key,
  until timestamptz not null,               -- the end of its lease
  queues text[] not null default '{}',
  room jsonb not null default '{}',         -- its priority in each queue from which it would take a message now
  spare text[] not null default '{}'        -- the queues from which it would take several messages now
) with (fillfactor = 50, autovacuum_vacuum_threshold = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_cost_delay = 0);


-- MAILBOXES AND STARTS

create table rota.mailbox_lease (           -- one row for each mailbox; sched/store/common/mailboxes.py has the rules
  name text primary key,
  lease uuid not null unique default gen_random_uuid(),  -- a random id; changes if the mailbox is created again after it has expired
  until timestamptz not null
) with (fillfactor = 50, autovacuum_vacuum_threshold = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_cost_delay = 0);

create table rota.mailbox_binding (
  lease uuid not null,
  exchange text not null,
  routing_key text not null,                -- or a pattern; the sender decides whether it matches
  primary key (exchange, lease, routing_key)
);

create table rota.mailbox_message (
  lease uuid not null,
  id bigint generated always as identity,
  until timestamptz not null,
  body text not null,
  primary key (lease, id)
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0,
        toast.autovacuum_vacuum_cost_delay = 0);

create table rota.run_start (               -- the latest attempt whose code has started, until housekeeping finds that the run has ended
  job_id uuid not null,                     -- not in `run`, for the same reason as `cancelled_run`
  scheduled_for timestamptz not null,
  attempt integer not null,
  primary key (job_id, scheduled_for)
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);


-- EVENTS

-- Events wait here until a scheduler has published them. Triggers add them in the transaction of the change that they report, so
-- an event exists if and only if its change was committed. `rota events --on` creates the other triggers (upkeep/events.py).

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


-- NOTICES

create table rota.recipient (               -- one row for each AMQP submit with `notify` (sched/gateway/notices.py)
  id uuid primary key,
  job_id uuid not null,
  reply_to text not null,
  correlation_id text,
  sender_key text not null,                 -- the job key of the submit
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


-- NEEDS

create table rota.need (                    -- one row for each waiting job and each job that it needs; sched/model/needs.py has the rules
  waiter uuid not null,
  place integer not null,                   -- the position of the member among the needs
  member uuid not null,
  regardless boolean not null,              -- the waiter runs whatever the outcome is
  outcome text,                             -- null until a scheduler has seen the member end
  reason text,                              -- this and the result are copies, because the waiter can outlast the member's history
  result jsonb,
  result_order text,                        -- the order of the keys in `result`
  checked_at timestamptz,                   -- only in place 0: when housekeeping last confirmed that the waiter exists
  own boolean,                              -- the member was stored only for this waiter, so replacing the waiter cancels it
  leaf boolean,                             -- the member is known to have no members, so a count need not look for them
  primary key (waiter, place, member)
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_cost_delay = 0);
create index need_open on rota.need (waiter, place, member) where outcome is null;
create index need_member on rota.need (member);
create index need_checked on rota.need (checked_at) where checked_at is not null;


-- ORDER KEYS

create table rota.order_line (              -- one row for each order key in use; sched/model/order.py has the rules
  order_key text collate "C" primary key,   -- a submit locks this row until its commit
  last bigint not null,                     -- the latest position that the line has given out
  owner xid8,                               -- the transaction that has done so
  repeats integer                           -- how often it had already updated this row
) with (fillfactor = 50, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);

create table rota.order_place (             -- one row for each job with an order key, until it leaves its line
  job_id uuid primary key,
  order_key text collate "C" not null,
  position bigint not null,
  release_on_dead boolean not null,         -- the job leaves its line if it dies
  died boolean not null default false       -- the job is dead, and blocks its line
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
-- With a plain `job_id`, the planner may read this whole index to find the place of one job.
create index order_place_line on rota.order_place (order_key, position, uuid_send(job_id));
create index order_place_died on rota.order_place (order_key) where died;

create table rota.order_note (              -- order keys whose line has changed; a scheduler makes their first jobs due
  order_key text collate "C" not null,
  due_at timestamptz not null default clock_timestamp()
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0, vacuum_truncate = false);
alter table rota.order_note replica identity full;
create index order_note_due on rota.order_note (due_at);


-- WAKING THE SCHEDULERS

-- NOTIFY holds one lock of the server until the commit is durable, and forbids PREPARE TRANSACTION. So statements that may run in a
-- user's transaction call notify_at_commit, and a deferred trigger decides at the commit (docs/decisions/0018).
create unlogged table rota.notice (         -- always empty: rows are inserted only to fire the trigger
  note text not null,                       -- a notification for the schedulers. A number is the Unix time at which a job is due.
                                            -- `@KIND TIME QUEUE` also says where (`naming` in fragments/notify.py). `=JOB` is for waiting clients
  delays integer not null                   -- how often SET CONSTRAINTS has fired the trigger too early
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 0, vacuum_truncate = false);


-- STEPS AND SIGNALS

create table rota.step (                    -- the stored results of a run's steps, and its waits (sched/model/steps.py)
  job_id uuid not null,
  scheduled_for timestamptz not null,
  step_name text not null,
  number integer not null,                  -- its place among the steps of its run
  begun_at timestamptz not null,
  ended_at timestamptz,                     -- null while it waits
  result text,                              -- JSON, exactly as the worker has written it
  until timestamptz,                        -- the timeout of a wait
  waits_for text,                           -- 'signal' for a wait without a timeout, which only a signal or its children end
  signals text[],                           -- the signals that end a wait earlier; empty for a sleep
  signal_name text,                         -- the one that has ended it
  checked_at timestamptz not null default clock_timestamp(),  -- once this is older than history is kept, housekeeping checks for the run
  outcome_number integer,                   -- its place in the order in which the handler gets the outcomes
  after_outcome integer,                    -- the highest outcome number that the handler had got when it began
  call_of text,                             -- in the row of a call that has no result, the name of its step
  error text,                               -- the latest error of that call
  attempts integer,                         -- how often the call has failed
  checkpoint text,                          -- the checkpoint of the call, as JSON
  call_id uuid,                             -- for `ctx.call`, the waiter on the edges to its children in `need`
  fingerprints text,                        -- the checksums of these children, as JSON
  timed_out boolean,                        -- the call's timeout has cancelled some of them
  primary key (job_id, scheduled_for, step_name)
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_cost_delay = 0);
create index step_checked on rota.step (checked_at);
create index step_call on rota.step (call_id) where call_id is not null;
create index step_waiting on rota.step (job_id, scheduled_for) where ended_at is null;

create table rota.stream (                  -- the values that runs emit (sched/model/streams.py)
  job_id uuid not null,
  scheduled_for timestamptz not null,
  position bigint not null,
  kind text not null,
  source text not null,                     -- the name of a step; empty for the handler
  value text not null,                      -- JSON, exactly as the worker has written it
  checked_at timestamptz,                   -- as in `step`, but only at position 0
  primary key (job_id, scheduled_for, position)
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_cost_delay = 0);
create index stream_checked on rota.stream (checked_at) where checked_at is not null;

create table rota.signal (
  job_id uuid not null,
  key text not null,                        -- a job key from the sender, or else a random one
  scheduled_for timestamptz,                -- the run that gets it; null for the only run of its job
  signal_name text not null,
  value jsonb not null,
  json_order text,                           -- the order of the keys in `value`
  sent_at timestamptz not null default clock_timestamp(),
  sent_by text not null,
  taken_by text,                            -- the wait that has received it
  checked_at timestamptz not null default clock_timestamp(),  -- as in `step`
  start text,                               -- the request of the submit that has sent it, as JSON (sched/store/common/start_signals.py)
  follows boolean not null default false,   -- if its job ends without taking it, it goes to the next job with the key of that request
  founder boolean not null default false,   -- its job was started for it
  number integer,                           -- how many signals its job had with it (RECOUNT in sched/model/steps.py)
  primary key (job_id, key)
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_cost_delay = 0);
create index signal_latest on rota.signal (job_id, sent_at, number) where number is not null;
create index signal_next on rota.signal (job_id, taken_by, signal_name, sent_at, key);
create index signal_checked on rota.signal (checked_at);
create index signal_unread on rota.signal (job_id) where follows and taken_by is null;


-- FIRST ROWS

insert into rota.store default values;
insert into rota.migration values ('0919');
insert into rota.broker_in_use (name) values ('RabbitMQ');
insert into rota.duty (name) values ('recovery'), ('retention'), ('turns');
insert into rota.access (amqp_user, action, tenant) values ('*', 'submit', '');  -- every sender may submit jobs without a tenant
