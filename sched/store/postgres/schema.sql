-- The schema of the Postgres store after all migrations, for reading. `rota migrate` does not use this file: change the schema with a
-- migration (docs/contributing/compatibility.md), and then repeat the change here. tests/store/schema/test_schema.py compares the two.
--
-- `job` holds future work, `run` live runs, `history` ended runs, and `dead` runs that failed for good. A column that they share has its
-- comment only where it first appears. A job id and a `scheduled_for` identify a run.
--
-- A *tick* is one of the times for which a job is scheduled. A *block* is a handler's `ctx.transaction()`. A *member*
-- is a scheduler or worker, except under NEEDS and in `job`, where it is a job that another job waits for.
--
-- Contents: jobs and runs; keys, pauses, limits and rights; what workers announce; members and upkeep; the broker;
-- mailboxes and starts; events; notices; logs; on dead and on cancel; needs; order keys; waiting clients; waking the schedulers; submits
-- from SQL; steps and signals; older programs; first rows.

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
  key_order text,                           -- the order of the keys in `args` and `meta`, as JSON (sched/store/postgres/key_order.py)
  policy jsonb,                             -- the job's own retry, timeout, expires and expect; and the meta and trace of its submit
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
  next_run_at timestamptz not null,         -- when that run is due (jitter moves it); 9999-12-30 while the job waits for others,
                                            -- and 9999-12-29 while it waits behind other jobs of its order key
  runs_left integer,                        -- ticks that may still become runs; null for any number
  missed integer default 0,                 -- ticks skipped since the last one that became a run; null if too many to count
  held boolean not null default false,      -- the schedule waits for the end of one of its runs
  zone_data text collate "C",               -- the IANA release that computed scheduled_for, and the UTC offset at that time
  ahead timestamptz[],                      -- two times; the ticks between them have run early, while the server's clock was ahead
  -- What happened to it.
  created_at timestamptz not null,
  version integer not null default 1,       -- 1, plus 1 for each change of its definition
  changes jsonb,                            -- an array, the latest last: what was done, when, by whom, and why
  paused boolean not null default false,
  paused_by text,                           -- null if a scheduler paused it, and not a user
  members_paused boolean,                   -- its members are paused with it, including those that are added during the pause
  paused_reason text,
  paused_at timestamptz,
  runs integer,                             -- ticks that have become runs; null before the first
  -- The checks refuse rows, written by hand, that would make a whole claim fail.
  constraint job_args check (jsonb_typeof(args) = 'object'),
  constraint job_policy check (jsonb_typeof(policy) = 'object' and coalesce(policy -> 'expires' between '0' and '10000000000', true)),
  constraint job_runs check (runs_left >= 0),
  constraint job_times check (
    least(scheduled_for, next_run_at) >= '0001-01-01 00:00+00' and greatest(scheduled_for, next_run_at) < '10000-01-01 00:00+00')
) with (fillfactor = 80, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02,
        autovacuum_vacuum_cost_delay = 0, autovacuum_analyze_scale_factor = 0.1);
create index job_due on rota.job (part, queue, next_run_at) where schedule is null and not paused;
create index job_schedule on rota.job (queue, next_run_at) where schedule is not null and not paused and not held;
create index job_held on rota.job (id) where held;
create index job_paused on rota.job (queue) where paused;
create index job_expect on rota.job (id) where policy ? 'expect';
create index job_zone_data on rota.job (coalesce(zone_data, '')) where schedule ? 'cron' and schedule ? 'tz';
create unique index job_name on rota.job (name) where name is not null;

-- Moves a job's ties, such as `app` and `needs`, from the policy to their own columns. Clients of every release send
-- them as a part of the policy. sched/model/policy.py has the same rule in `to_columns`.
create function rota.move_ties() returns trigger language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
begin
  if jsonb_typeof(new.policy) = 'object' then
    new.app := coalesce(new.policy ->> 'app', new.app);
    new.needs := coalesce(new.policy ->> 'needs', new.needs);
    new.predecessor := coalesce((new.policy ->> 'after')::uuid, new.predecessor);
    new.reported_death := coalesce(new.policy ->> 'dead', new.reported_death);
    new.reported_handler := coalesce(new.policy ->> 'dead_handler', new.reported_handler);
    new.policy := nullif(new.policy - '{app,needs,after,dead,dead_handler}'::text[], '{}');
  end if;
  return new;
end $$;

revoke execute on function rota.move_ties from public;

create trigger move_ties before insert or update of policy on rota.job for each row
when (new.policy ?| '{app,needs,after,dead,dead_handler}') execute function rota.move_ties();

create table rota.run (
  job_id uuid not null,
  scheduled_for timestamptz not null,
  part smallint not null,
  state text not null constraint run_state check (state in ('waiting', 'running', 'retrying', 'held')),
  -- Copied from the job.
  queue text not null,
  handler text not null,
  args jsonb not null,
  key_order text,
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
  limits text collate "C",                  -- the run's gates, as a JSON array: the queue ("" while the run is paused), and each limit
                                            -- with the run's key. The gate job:ID is open while that job has no run under way.
                                            -- It is text, so that an index groups equal values, and finds them by prefix
  paced boolean not null default false,     -- one of its limits had a rate when it was published, so its begin has to record the start
  -- The message.
  ready_at timestamptz,                     -- a scheduler gives the run a new dispatch number then; 9999-12-31 while it is held;
                                            -- 9999-12-29 while it waits behind its order key after a redrive; null if it needs none
  dispatch bigint not null,                 -- the number in the run's one valid message; -1 if a held backfilled run has the turn
  scheduler bigint,                         -- the member that gave this number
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
  retry_at timestamptz,
  checkpoint jsonb,                         -- the latest checkpoint of its attempts; if null, the table `run_checkpoint` may have one
  progress jsonb,                           -- unused, but older clients select it; see the table `run_progress`
  -- What users did to it.
  cancel_requested boolean not null default false,
  cancel_reason text,                       -- who cancelled it, and why
  lineage jsonb,                            -- an array, one entry for each redrive: when, by whom, and the cause of death
  backfill text,                            -- who has backfilled the tick, and why it was missed; null for other runs
  paused_by text,                           -- who paused this held run, if its job has no row; otherwise null
  paused_reason text,
  paused_at timestamptz,
  primary key (job_id, scheduled_for),
  constraint run_owned check ((state = 'running') = (owner is not null and fence is not null)),
  constraint run_retry check ((state = 'retrying') = (retry_at is not null))
) with (fillfactor = 50, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02,
        autovacuum_vacuum_cost_delay = 0, autovacuum_analyze_scale_factor = 0.1);
-- `not valid`: Postgres checks every write, but has not scanned the rows that an upgraded store already had.
alter table rota.run
  add constraint run_held check ((state = 'held') = (ready_at is not distinct from '9999-12-31 00:00+00')) not valid,
  add constraint run_counts check (attempt between -1000000000 and 1000000000 and losses between 0 and 1000) not valid,
  add constraint run_lists check (jsonb_typeof(errors) = 'array' and jsonb_typeof(lineage) = 'array') not valid,
  add constraint run_times check (
    least(scheduled_for, due_at, claimed_at, dispatched_at, begun_at, retry_at, ready_at, expires_at, unknown_since)
      >= '0001-01-01 00:00+00'
    and greatest(scheduled_for, due_at, claimed_at, dispatched_at, begun_at, retry_at, ready_at, expires_at, unknown_since)
      < '10000-01-01 00:00+00') not valid;
-- The indexes find held runs by `ready_at`. No index mentions `state`, so that the update of a begin stays heap-only.
create index run_ready on rota.run (part, queue, ready_at) where ready_at is not null;
create index run_claimed on rota.run (claimed_at) where ready_at is distinct from '9999-12-31 00:00+00';
create index run_slots on rota.run (limits) where limits is not null and ready_at is distinct from '9999-12-31 00:00+00';
create index run_earlier on rota.run (queue, scheduled_for)
  where (limits is not null or order_key is not null) and ready_at is null and dispatch > 0;
create index run_held on rota.run (limits, due_at) where ready_at = '9999-12-31 00:00+00';
create index run_held_until on rota.run (expires_at) where ready_at = '9999-12-31 00:00+00' and expires_at is not null;

-- One partition for each day. A row changes only when a handler ends after its block has completed the run.
-- create_history_days.py creates the days, and upkeep/drop_old_history.py drops them.
create table rota.history (
  job_id uuid not null,
  scheduled_for timestamptz not null,
  ended_at timestamptz not null,
  outcome text not null,
  reason text,
  result jsonb,                             -- JSON null while a handler whose block has committed has yet to return
  result_order text,                        -- the order of the keys in `result`
  queue text not null,
  handler text not null,
  args jsonb not null,
  key_order text,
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
  backfill text,
  goes_on boolean not null default false    -- a block has completed the run, and its handler has not ended yet
) partition by range (ended_at);
alter table rota.history replica identity full;  -- logical replication needs this for a table without a primary key
create index history_latest on rota.history (job_id, ended_at);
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
  key_order text,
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
  limits text collate "C",                  -- shows whether the run may overlap others, even after its schedule has ended
  primary key (job_id, scheduled_for)
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_cost_delay = 0);
create index dead_queue on rota.dead (queue, died_at);

create table rota.run_checkpoint (          -- the latest checkpoint that a block has committed for a tick; it outlasts a death
  job_id uuid not null,
  scheduled_for timestamptz not null,
  value jsonb not null,
  key_order text,                           -- the order of the keys in `value`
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

create table rota.key (                     -- idempotency keys
  scope text not null,                      -- the AMQP sender whose message id is the key; empty for a key that a user has given
  key text not null,
  job_id uuid not null,
  request text not null,                    -- a hash of the request; another request with the same key is refused
  until timestamptz not null,               -- when the key expires, unless `rota.key_lives`
  primary key (scope, key)
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
create index key_until on rota.key (until);

create table rota.former_name (             -- the names of schedules that have ended, so that people can still find them
  name text primary key,
  job_id uuid not null,
  until timestamptz not null
);

create table rota.applied_schedule (        -- what `rota apply` remembers of a declared schedule, also after it has ended
  name text primary key,
  memories jsonb not null                   -- by app: the latest job, its request, the runs that it has made, and its pause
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

create table rota.paused_run (              -- runs that were paused after their job had left `job`; they are held instead of starting again
  job_id uuid not null,                     -- not in `run`, for the same reason as `cancelled_run`
  scheduled_for timestamptz not null,
  paused_by text not null,
  paused_at timestamptz not null,
  paused_reason text,
  primary key (job_id, scheduled_for)
);

create table rota.former_key (              -- keys that `on_conflict="keep"` has taken from dead jobs; a redrive gives them back
  job_id uuid primary key,
  scope text not null,
  key text not null,
  request text not null
);

create table rota.key_runner (              -- for a key, the job that was running when it was replaced; later jobs wait for it
  scope text not null,
  key text not null,
  job_id uuid not null,
  primary key (scope, key)
);

create table rota.queue (
  name text primary key,
  cap integer not null default 20000,       -- the most runs that are published but have not begun
  created_at timestamptz not null default clock_timestamp(),
  paused boolean not null default false,
  paused_by text,
  paused_reason text,
  paused_at timestamptz
);

-- A run that has limits is `held` until each of them has room, and while it is paused.
create table rota.limits (
  name text primary key,                    -- the name of a limit in the code, queue:NAME or tenant:NAME
  handlers text[] not null default '{}',
  key text,                                 -- the argument whose value is a run's key in this limit, or the word tenant
  code jsonb not null default '{}',         -- the rules from the code
  own jsonb not null default '{}',          -- the rules that users have set, which override them
  state jsonb not null default '{}'         -- its pause, its circuit breaker, and which key is served next
) with (fillfactor = 50);

create table rota.going_on (                -- runs with limits that a block has completed; each counts as running until its handler ends
  fence bigint primary key,
  owner bigint not null,
  limits text collate "C" not null,
  claimed_at timestamptz not null
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0, vacuum_truncate = false);

create table rota.latest_start (            -- when a run last began under each rate limit; sched/model/limits/pace.py has the rule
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
  username text not null,                   -- an AMQP user, or * for every sender
  action text not null constraint access_action check (action in ('submit', 'change', 'redrive')),
  handler text,                             -- null matches every handler except rota_command, which runs shell commands
  queue text,                               -- null for all
  tenant text                               -- null for all, empty for jobs without a tenant
);
alter table rota.access replica identity full;
create unique index access_once on rota.access (username, action, coalesce(handler, ''), coalesce(queue, ''), coalesce(tenant, '*'));

create table rota.expected (                -- schedules whose policy has an `expect`
  job_id uuid primary key,
  expect double precision not null,         -- the longest time without a successful run, in seconds
  since timestamptz not null,               -- its latest success, or the time from which it is watched
  overdue_at timestamptz                    -- null if it is not overdue
) with (fillfactor = 50);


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


-- MEMBERS AND UPKEEP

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
  lease_s double precision not null default 15,  -- a member whose last heartbeat is older than this can be declared dead
  ended_at timestamptz,
  watermark bigint not null default 0,      -- the broker has confirmed all its dispatches up to this number
  wakes_at timestamptz,                     -- a time in the future while a scheduler is asleep, so that clients notify it
  stats jsonb not null default '{}',        -- counters, current runs, and reasons why it is degraded
  trends jsonb                              -- a day of a worker's figures for the console, packed (sched/model/trends.py)
) with (fillfactor = 50, autovacuum_vacuum_threshold = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_cost_delay = 0);
create index member_live on rota.member (id) where state = 'live';
create index member_ended on rota.member (ended_at) where state <> 'live';

create table rota.duty (                    -- tasks that one scheduler at a time performs, while it locks the task's row.
                                            -- Handlers that add existing jobs to a batch take turns by updating the row `edges`
  name text primary key,
  ran_at timestamptz not null default to_timestamp(0),
  told jsonb,                               -- the results of its last round
  low timestamptz,                          -- only for recovery: no live run was claimed earlier, so sweeps read from here
  looked_at timestamptz                     -- only for recovery: when a sweep last scanned the runs; null makes the next sweep scan
) with (fillfactor = 50, autovacuum_vacuum_threshold = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_cost_delay = 0);

-- The store's id, in one row. Members compare it with the id that is recorded in the broker, so that two stores cannot
-- share one.
create table rota.store (id uuid not null default gen_random_uuid());
alter table rota.store replica identity full;
create unique index store_once on rota.store ((true));

-- The latest migration that has run, in one row. Alembic keeps it.
create table rota.migration (version_num varchar(32) not null constraint migration_pkc primary key);


-- THE BROKER

create table rota.broker_in_use (           -- one row: the broker that all members use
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

create table rota.mailbox_letter (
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

-- The functions run with the rights of the owner, because clients and workers need no rights on this table.

create function rota.add_job_event() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
  insert into rota.event (type, job_id, scheduled_for, name, queue, handler, tenant, reason)
  values (tg_argv[0], new.id, new.scheduled_for, new.name, new.queue, new.handler, new.tenant,
    case when tg_argv[0] = 'job.paused' then left(concat_ws(': ', 'paused by ' || new.paused_by, new.paused_reason), 2000) end);
  return null;
end $$;

create function rota.add_run_event() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
  insert into rota.event (type, job_id, scheduled_for, queue, handler, tenant, attempts, reason)
  values (tg_argv[0], new.job_id, new.scheduled_for, new.queue, new.handler, new.tenant, new.attempt, left(case tg_argv[0]
    when 'run.failed' then concat_ws(': ', new.errors -> -1 ->> 'type', new.errors -> -1 ->> 'message')
    when 'run.redriven' then 'redriven by ' || (new.lineage -> -1 ->> 'by') end, 2000));
  return null;
end $$;

create function rota.add_history_event() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
  insert into rota.event (type, job_id, scheduled_for, queue, handler, tenant, attempts, reason)
  values (tg_argv[0], new.job_id, new.scheduled_for, new.queue, new.handler, new.tenant, new.attempt, left(new.reason, 2000));
  return null;
end $$;

create function rota.add_queue_event() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
  insert into rota.event (type, queue, reason)
  values (tg_argv[0], new.name,
    case when new.paused then left(concat_ws(': ', 'paused by ' || new.paused_by, new.paused_reason), 2000) end);
  return null;
end $$;

revoke execute on function rota.add_job_event, rota.add_run_event, rota.add_history_event, rota.add_queue_event from public;

-- Deaths are rare, so this event is always on. A tick that dies twice without a redrive, as after a restore, updates its row.
create trigger "run.dead" after insert or update of fence on rota.dead for each row execute function rota.add_history_event('run.dead');


-- NOTICES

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

create function rota.add_job_end() returns trigger language plpgsql security definer
set search_path = pg_catalog, pg_temp set enable_seqscan = off as $$
begin
  insert into rota.job_end (job_id) select job_id from rota.recipient where job_id = new.job_id limit 1;
  return null;
end $$;

revoke execute on function rota.add_job_end from public;

create trigger notify after insert on rota.history for each row when (new.submitter <> '') execute function rota.add_job_end();
create trigger notify after insert or update of fence on rota.dead for each row
when (new.submitter <> '') execute function rota.add_job_end();


-- LOGS

-- Drops all logs of a run but the first and the latest, before an error with a log is added. sched/model/attempts.py
-- has the same rule.
create function rota.with_few_logs(errors jsonb) returns jsonb language plpgsql immutable parallel safe as $$
declare
  logged constant text[] := array(
    select (place - 1)::text from jsonb_array_elements(errors) with ordinality e(entry, place) where entry ? 'log' order by place);
begin
  for n in 2 .. cardinality(logged) - 1 loop
    errors := errors #- array[logged[n], 'log'];
  end loop;
  return errors;
end $$;

grant execute on function rota.with_few_logs to public;


-- ON DEAD AND ON CANCEL

-- Finds the handler that a dead or cancelled run calls. `own` and `whole` are the keys for the run's handler and for its app.
-- Null leaves one of them out.
create function rota.reaction(its_handler text, its_queue text, own text, whole text) returns jsonb language plpgsql stable as $$
declare
  its_app text;
  target jsonb;
begin
  select h.app, h.options -> 'on_dead' -> own into its_app, target from rota.handler h where h.name = its_handler
  order by exists (select from rota.served s where s.queue = its_queue and s.app = h.app) desc, h.seen_at desc limit 1;
  if not found then
    select h.app into its_app from rota.served s join rota.handler h on h.app = s.app where s.queue = its_queue
    order by h.seen_at desc limit 1;
  end if;
  if target is null then
    select h.options -> 'on_dead' -> whole into target from rota.handler h
    where h.app = its_app and h.options -> 'on_dead' ? whole
      and h.seen_at > (select max(seen_at) from rota.handler where app = its_app) - interval '10 s'
    order by h.seen_at desc limit 1;
  end if;
  return target;
end $$;

-- Stores the job for that handler. Of the run's `its_policy`, the job inherits the meta and the trace.
create function rota.add_reaction(job uuid, target jsonb, facts jsonb, its_policy jsonb, own_policy jsonb, its_order text) returns void
language plpgsql as $$
declare
  moment constant timestamptz := clock_timestamp();
begin
  insert into rota.job (id, part, queue, handler, tenant, next_run_at, scheduled_for, created_at, args, policy, key_order)
  values (job, get_byte(uuid_send(job), 15) & 63, target ->> 'queue', target ->> 'handler', facts ->> 'tenant', moment, moment, moment,
    jsonb_build_object(target ->> 'parameter', facts),
    jsonb_strip_nulls(own_policy) || coalesce((select jsonb_object_agg(e.key, e.value) from jsonb_each(its_policy) e where e.key in ('meta', 'trace')), '{}'),
    its_order);
end $$;

revoke execute on function rota.reaction, rota.add_reaction from public;

-- Stores the jobs that report a death to the user's code. sched/model/on_dead.py has the same rules, and says why.
create function rota.react_to_death() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  moment constant timestamptz := clock_timestamp();
  rfc3339 constant text := 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"';
  tick constant text := to_char(new.scheduled_for at time zone 'utc', rfc3339);
  error constant jsonb := new.errors -> -1;
  own constant jsonb := rota.reaction(new.handler, new.queue, 'own', null);
  alert constant jsonb := rota.reaction(new.handler, new.queue, null, 'app');
  earlier constant text[] := regexp_match(new.reported_death, '^([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})@([0-9T:.-]{26}Z)$');
  follows boolean;
  target jsonb;
begin
  if own is null and alert is null then
    return null;
  end if;
  follows := new.reported_death is not null and (earlier is null
    or exists (select from rota.run where job_id = earlier[1]::uuid and scheduled_for = earlier[2]::timestamptz)
    or exists (select from rota.dead where job_id = earlier[1]::uuid and scheduled_for = earlier[2]::timestamptz)
    or exists (select from rota.history where job_id = earlier[1]::uuid and scheduled_for = earlier[2]::timestamptz
      and outcome <> 'succeeded'));
  for target in select own where own is not null and not follows
      union select alert where alert ->> 'handler' <> new.handler and not (follows and coalesce(new.policy ? 'after_alert', false)) loop
    perform rota.add_reaction(
      encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid())  -- a UUIDv7
        placing substring(int8send((extract(epoch from moment) * 1000)::bigint) from 3) from 1 for 6), 52, 1), 53, 1), 'hex')::uuid,
      target, jsonb_build_object(
        'job_id', new.job_id, 'scheduled_for', tick, 'handler', new.handler, 'queue', new.queue, 'tenant', new.tenant, 'args', new.args,
        'reason', new.reason, 'died_at', to_char(new.died_at at time zone 'utc', rfc3339), 'attempts', new.attempt,
        'redrives', coalesce(jsonb_array_length(new.lineage), 0),
        'error_type', error -> 'type', 'error_message', error -> 'message', 'traceback', error -> 'traceback')
        || jsonb_strip_nulls(jsonb_build_object('log', error -> 'log')),
      new.policy,
      jsonb_build_object('dead', concat(new.job_id, '@', tick), 'dead_handler', new.handler, 'after_alert', nullif(target = alert, false)),
      new.key_order);
  end loop;
  perform pg_notify('rota_wake', floor(extract(epoch from moment))::bigint::text);
  return null;
end $$;

revoke execute on function rota.react_to_death from public;

create trigger on_dead after insert or update of fence on rota.dead for each row execute function rota.react_to_death();

-- Stores the clean-up of a cancelled run. sched/model/on_cancel.py has the same rules, and says why.
-- History has neither the policy nor the schedule. This function is STABLE, so it still sees the row that its statement has deleted.
create function rota.react_to_cancel() returns trigger language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
declare
  rfc3339 constant text := 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"';
  kind constant text := concat(' ', new.queue, '/', new.handler, ' ');
  without constant text := coalesce(current_setting('rota.without_on_cancel', true), '');
  target jsonb;
  former record;
  began boolean;
  tick text;
  ended text;
begin
  if strpos(without, kind) > 0 then  -- a transaction that cancels many jobs looks up each handler only once
    return null;
  end if;
  target := rota.reaction(new.handler, new.queue, 'own_cancel', 'app_cancel');
  if target is null then
    perform set_config('rota.without_on_cancel', without || kind, true);
    return null;
  elsif new.claimed_at is null then
    select policy, reported_death, reported_handler, schedule into former from rota.job where id = new.job_id;
  else
    select policy, reported_death, reported_handler, null::jsonb as schedule into former from rota.run
    where job_id = new.job_id and scheduled_for = new.scheduled_for;
  end if;
  began := new.begun_at is not null or new.lineage is not null
    or exists (select from rota.step where job_id = new.job_id and scheduled_for = new.scheduled_for);
  if former.schedule is not null or former.policy ? 'after_cancel' or new.outcome = 'expired' and not began then
    return null;
  end if;
  tick := to_char(new.scheduled_for at time zone 'utc', rfc3339);
  ended := to_char(new.ended_at at time zone 'utc', rfc3339);
  perform rota.add_reaction(
    overlay(overlay(left(encode(sha256(convert_to(concat(new.job_id, '@', tick, ' ', ended), 'UTF8')), 'hex'), 32)
      placing '7' from 13) placing '8' from 17)::uuid,
    target, jsonb_build_object(
      'job_id', new.job_id, 'scheduled_for', tick, 'handler', new.handler, 'queue', new.queue, 'tenant', new.tenant, 'args', new.args,
      'reason', coalesce(new.reason, new.outcome), 'cancelled_at', ended, 'began', began, 'expired', new.outcome = 'expired'),
    former.policy,
    jsonb_build_object('clean_up', true, 'after_cancel', true, 'dead', former.reported_death, 'dead_handler', former.reported_handler,
      'after_alert', former.policy -> 'after_alert'),
    new.key_order);
  perform rota.notify_at_commit(concat('@j ', extract(epoch from new.ended_at), ' ', target ->> 'queue'));  -- this may be a user's transaction
  return null;
end $$;

revoke execute on function rota.react_to_cancel from public;

create trigger on_cancel after insert on rota.history for each row
when (new.outcome in ('cancelled', 'expired')) execute function rota.react_to_cancel();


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

create function rota.keep_waiting() returns trigger language plpgsql security definer
set search_path = pg_catalog, pg_temp set enable_seqscan = off as $$
begin
  if exists (select from rota.need where waiter = new.id and outcome is null) then
    raise exception using errcode = 'object_not_in_prerequisite_state', message = concat('job ', new.id,
      ' waits for other jobs, so it cannot become due: see `rota explain`, or cancel it and submit it without needs');
  elsif new.order_key is not null and new.id <> (
      select p.job_id from rota.order_place p where p.order_key = new.order_key order by p.position, p.job_id limit 1) then
    raise exception using errcode = 'object_not_in_prerequisite_state', message = concat('job ', new.id,
      ' waits for its turn, so it cannot become due: see `rota explain`');
  end if;
  return null;
end $$;

revoke execute on function rota.keep_waiting from public;

create trigger keep_waiting after update of next_run_at on rota.job for each row
when (old.next_run_at > '9999-01-01 00:00+00' and new.next_run_at <= '9999-01-01 00:00+00') execute function rota.keep_waiting();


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

-- Locks a line until the commit, and returns the position that is `added` after its end. Each update leaves a version of the row that
-- the same transaction has to pass again. So one that keeps returning reserves spare positions, an eighth at most, and uses these first.
create function rota.next_position(line text, added bigint) returns bigint language plpgsql as $$
declare
  gap constant bigint := 1000000;
  me constant xid8 := pg_current_xact_id();
  place bigint;
begin
  insert into rota.order_line as l (order_key, last, owner, repeats) values (line, added, me, 0)
  on conflict (order_key) do update set owner = me, repeats = case when l.owner = me then l.repeats + 1 else 0 end,
    last = l.last + added + case when l.owner = me then (1::bigint << ((l.repeats + 1) / 8)) / 4 * gap else 0 end
  where case when l.owner = me and l.repeats >= 16
    then (select p.position + added <= l.last from rota.order_place p where p.order_key = line order by p.position desc limit 1) is not true
    else true end
  returning l.last - (1::bigint << (l.repeats / 8)) / 4 * gap into place;
  if not found then
    select p.position + added into place from rota.order_place p where p.order_key = line order by p.position desc limit 1;
  end if;
  return place;
end $$;

grant execute on function rota.next_position to public;

-- Whether a job was replaced, or cancelled during an attempt. Such a job never blocks its line. This waits for no lock.
create function rota.is_called_off(job uuid) returns boolean language plpgsql stable set enable_seqscan = off as $$
begin
  return exists (select from rota.replaced_job where job_id = job) or exists (select from rota.cancelled_run where job_id = job);
end $$;

grant execute on function rota.is_called_off to public;

-- Takes a job out of its line, unless it is dead and has to keep its place. Returns whether the next job may start.
create function rota.leave_line(job uuid, dead boolean) returns boolean language plpgsql set enable_seqscan = off as $$
begin
  dead := dead and not rota.is_called_off(job);
  with gone as (delete from rota.order_place where job_id = job and (release_on_dead or not dead) returning order_key)
  insert into rota.order_note (order_key) select order_key from gone;
  if found then
    return true;
  elsif dead then
    update rota.order_place set died = true where job_id = job;
  end if;
  return false;
end $$;

grant execute on function rota.leave_line to public;

create function rota.end_in_line() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
  if not rota.leave_line(new.job_id, tg_argv[0] = 'dead') then
    return null;
  elsif tg_table_name <> 'dead' then
    if new.outcome <> 'succeeded' or new.fence is null then  -- this may be a user's transaction
      perform rota.notify_at_commit(concat('@o ', extract(epoch from clock_timestamp()), ' '));
      return null;
    end if;
  end if;
  perform pg_notify('rota_wake', '@o* 0 ');
  return null;
end $$;

revoke execute on function rota.end_in_line from public;

create trigger leave_line after insert or update of goes_on on rota.history for each row
when (new.order_key is not null and not new.goes_on) execute function rota.end_in_line('ended');
create trigger leave_line after insert or update of fence on rota.dead for each row
when (new.order_key is not null) execute function rota.end_in_line('dead');


-- WAITING CLIENTS

-- Notifies clients that wait for the end of a job. Such a client holds a shared advisory lock for the job
-- (connections/watch_ends.py). For any other job, the trigger only tests that lock, and sends no NOTIFY.
create function rota.tell_end() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
  if tg_table_name <> 'dead' then
    if new.outcome <> 'succeeded' then  -- this may be a user's transaction
      perform rota.notify_at_commit('=' || new.job_id);
      return null;
    end if;
  end if;
  perform pg_notify('rota_' || new.job_id, '');
  return null;
end $$;

revoke execute on function rota.tell_end from public;

create trigger awaited after insert or update on rota.history for each row
when (case when pg_try_advisory_lock(1919906913, uuid_hash(new.job_id)) then not pg_advisory_unlock(1919906913, uuid_hash(new.job_id)) else true end)
execute function rota.tell_end();
create trigger awaited after insert or update on rota.dead for each row
when (case when pg_try_advisory_lock(1919906913, uuid_hash(new.job_id)) then not pg_advisory_unlock(1919906913, uuid_hash(new.job_id)) else true end)
execute function rota.tell_end();


-- WAKING THE SCHEDULERS

-- NOTIFY holds one lock of the server until the commit is durable, and forbids PREPARE TRANSACTION. So statements that may run in a
-- user's transaction call notify_at_commit, and a deferred trigger decides at the commit (docs/decisions/0018).
create unlogged table rota.notice (         -- always empty: rows are inserted only to fire the trigger
  note text not null,                       -- a notification for the schedulers. A number is the Unix time at which a job is due.
                                            -- `@KIND TIME QUEUE` also says where (`naming` in fragments.py). `=JOB` is for waiting clients
  delays integer not null                   -- how often SET CONSTRAINTS has fired the trigger too early
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 0, vacuum_truncate = false);

create function rota.send_notice() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp
set standard_conforming_strings = on as $$
declare
  moment constant bigint := floor(extract(epoch from clock_timestamp()));
  named constant text[] := case when starts_with(new.note, '@') then string_to_array(new.note, ' ') end;
  due constant bigint := floor(coalesce(named[2], substring(new.note from '^[0-9]+$'))::numeric);
  wait constant numeric := named[2]::numeric - extract(epoch from clock_timestamp())::numeric;
  query_id constant text := extract(epoch from statement_timestamp()) || ' ';
  kind text := split_part(current_setting('rota.query_kind', true), query_id, 2);
begin
  if coalesce(kind, '') = '' then  -- a query can be long and submit many jobs, so only its first job searches its text
    kind := case when current_query() ~* '\mprepare\M.*\mtransaction\M' then 'prepare'
      when current_query() ~* '\mset\s+constraints\M' then 'constraints' else 'commit' end;
    perform set_config('rota.query_kind', query_id || kind, true);
  end if;
  if kind = 'prepare' or due > moment + 5 then
    return null;  -- a poll finds the job
  elsif kind = 'constraints' and new.delays < 10 then  -- this is no commit yet, unless the same query has one
    perform rota.notify_at_commit(new.note, new.delays + 1);
  elsif starts_with(new.note, '=') then
    perform pg_notify('rota_' || substr(new.note, 2), '');
  elsif due is null or due < moment - 20 then
    perform pg_notify('rota_wake', coalesce(due::text, new.note));
  elsif wait > -1 then  -- claims may pass its time while this commit waits, so the note ends with an earlier time
    if pg_try_advisory_xact_lock(1919906914, hashtext(concat(named[1], wait > 0, named[3], moment))) then  -- as below
      perform pg_notify('rota_wake', concat(named[1], '+ ', case when wait > 0 then trunc(wait, 1) + 0.001 else 0 end, ' ', named[3],
        ' ', moment - 1));
    end if;
  elsif pg_try_advisory_xact_lock(1919906914, (least(due, moment) % 60)::int) then  -- or another commit is just sending the same
    perform pg_notify('rota_wake', least(due, moment)::text);
  end if;
  return null;
end $$;

revoke execute on function rota.send_notice from public;

create constraint trigger send_notice after insert on rota.notice deferrable initially deferred
for each row execute function rota.send_notice();

-- Under SERIALIZABLE, a sequential scan would conflict with every other call.
create function rota.notify_at_commit(note text, delays integer default 0) returns void language plpgsql strict security definer
set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_tidscan = on as $$
declare
  place tid;
begin
  set constraints rota.send_notice deferred;
  insert into rota.notice values (note, delays) returning ctid into place;
  delete from rota.notice where ctid = place;
end $$;

grant execute on function rota.notify_at_commit to public;


-- SUBMITS FROM SQL

-- Submits jobs from SQL: from triggers, psql and programs in other languages (docs/guides/submitting.md). The functions run with the
-- rights of their caller. tests/store/submits/test_sql_submit.py compares their rows with those of the Python client.

-- JSON with sorted keys and without spaces, as the client writes it.
create function rota.canonical_json(value jsonb) returns text language plpgsql immutable strict parallel safe as $$
begin
  return case jsonb_typeof(value)
    when 'object' then (
      select concat('{', string_agg(concat(to_json(e.key), ':', rota.canonical_json(e.value)), ',' order by e.key collate "C"), '}')
      from jsonb_each(value) e)
    when 'array' then (
      select concat('[', string_agg(rota.canonical_json(e.value), ',' order by e.n), ']')
      from jsonb_array_elements(value) with ordinality e(value, n))
    else value::text end;
end $$;

-- Whether an idempotency key still holds after its `until`, because its job is scheduled, live or dead, or has ended in the last
-- 7 days. A key that has been freed expires at 'epoch'. This is a function, so that only a submit that meets an expired key opens
-- these tables.
create function rota.key_lives(job uuid, expiry timestamptz) returns boolean language plpgsql stable as $$
declare
  since constant timestamptz := clock_timestamp() - interval '604800 s';
begin
  return expiry > 'epoch' and (exists (select from rota.job j where j.id = job)
    or exists (select from rota.run r where r.job_id = job) or exists (select from rota.dead d where d.job_id = job)
    or exists (select from rota.history h where h.job_id = job and h.ended_at >= since));
end $$;

grant execute on function rota.key_lives to public;

create function rota.submit(
  handler text,
  args jsonb default '{}',
  at timestamptz default null,              -- now by default
  queue text default null,                  -- the handler's by default
  key text default null,
  tenant text default null,
  after interval default null,              -- a delay, instead of `at`
  order_key text default null,
  release_on_dead boolean default false
) returns uuid language plpgsql set standard_conforming_strings = on as $$
#variable_conflict use_column
declare
  moment constant timestamptz := clock_timestamp();
  delay constant float8 := extract(epoch from submit.after);
  due constant timestamptz := coalesce(submit.at, moment + submit.after, moment);
  job constant uuid := encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid())  -- a UUIDv7
    placing substring(int8send((extract(epoch from moment) * 1000)::bigint) from 3) from 1 for 6), 52, 1), 53, 1), 'hex');
  short_name constant text := substring(submit.handler from '[^.]*$');
  app_name constant text := nullif(left(submit.handler, -length(short_name) - 1), '');
  apps text[];
  target text;
  body text;
  hash text;
  known record;
  place bigint;
  cost jsonb;
  with_secrets jsonb;
  plain text;
begin
  if jsonb_typeof(submit.args) is distinct from 'object' then
    raise exception using errcode = 'invalid_parameter_value',
      message = concat('args is ', coalesce(left(submit.args::text, 100), 'null'), ': give a JSON object with the arguments by name');
  elsif octet_length(submit.args::text) > 1048576 and octet_length(rota.canonical_json(submit.args))
    > least(16777216, greatest(1048576, pg_size_bytes(nullif(replace(current_setting('rota.max_args', true), 'iB', 'B'), '')))) then
    raise exception using errcode = 'invalid_parameter_value', message = concat('args have ', octet_length(rota.canonical_json(submit.args)),
      ' bytes of JSON, which is more than 1 MiB and than rota.max_args: store them elsewhere and pass a reference, ',
      'or raise that setting, at most with SET rota.max_args = ''16MiB''');
  elsif submit.at is not null and delay is not null then
    raise exception using errcode = 'invalid_parameter_value', message = 'a job runs either at a time or after a delay: give one of them';
  elsif (delay is not null and due < moment) or due < '0001-01-01 00:00+00' or due >= '10000-01-01 00:00+00' then
    raise exception using errcode = 'invalid_parameter_value',
      message = concat('the job would run at ', due, ': give a time from the year 1 to 9999, or a delay that is not negative');
  elsif date_trunc('second', due) in ('9999-12-29 00:00+00', '9999-12-30 00:00+00') then  -- as `check_unreserved` in sched/model/waits.py
    raise exception using errcode = 'invalid_parameter_value',
      message = concat('the job would run at ', due, ', which Rota reserves for jobs that wait for others: give another time');
  elsif submit.tenant !~ '^[A-Za-z0-9_-]{1,100}$' then
    raise exception using errcode = 'invalid_parameter_value',
      message = concat('tenant ', quote_literal(submit.tenant), ' is not a name: use 1 to 100 of the characters A-Z a-z 0-9 _ -');
  elsif length(submit.key) not between 1 and 200 then
    raise exception using errcode = 'invalid_parameter_value',
      message = concat('key has ', length(submit.key), ' characters: give 1 to 200, or leave it out');
  elsif length(submit.order_key) not between 1 and 200 or submit.order_key ~ '^[\s\u0085\u00a0\u2007\u202f]|[\s\u0085\u00a0\u2007\u202f]$' then
    raise exception using errcode = 'invalid_parameter_value', message = concat('order_key is ',
      quote_literal(left(submit.order_key, 210)), ': give text of 1 to 200 characters, without spaces at its ends');
  elsif submit.release_on_dead and submit.order_key is null then
    raise exception using errcode = 'invalid_parameter_value',
      message = 'release_on_dead is for jobs that run in order: give an order_key, or leave it out';
  end if;

  -- The latest announcement of the handler, and all apps that have lately announced it.
  select (array_agg(h.queue order by h.seen_at desc, h.app))[1],
    array_agg(h.app || '.' || h.name order by h.app) filter (where h.seen_at > h.latest - interval '30 min'),
    (array_agg(h.args_schema -> 'cost' order by h.seen_at desc, h.app))[1],
    (array_agg(case when h.args_schema @? 'strict $.**.writeOnly' then h.args_schema end order by h.seen_at desc, h.app))[1]
  into target, apps, cost, with_secrets
  from (select *, max(seen_at) over () as latest from rota.handler
    where name = short_name and (app_name is null or app = app_name)) h;
  if target is null then
    raise exception using errcode = 'undefined_object',
      message = concat('handler ', quote_nullable(submit.handler), ' is unknown: check the name, or start a worker that has it');
  elsif cardinality(apps) > 1 then
    raise exception using errcode = 'ambiguous_function', message = concat('handler ', quote_literal(submit.handler),
      ' is in more than one app: give its full name, ', array_to_string(apps, ' or '));
  -- As `check_cost` in sched/model/limits/cost.py. In the order of jsonb, no other type comes between two numbers.
  elsif cost is not null and coalesce(submit.args -> (cost ->> 'argument'), cost -> 'default', 'null') not between '0' and cost -> 'most' then
    raise exception using errcode = 'invalid_parameter_value', message = concat('argument ', short_name, '.', cost ->> 'argument',
      ' is ', coalesce(left((submit.args -> (cost ->> 'argument'))::text, 100), 'missing'), ', which can never fit the rate of limit ',
      cost ->> 'limit', ': give a number from 0 to ', trim_scale((cost ->> 'most')::numeric));
  elsif submit.queue is not null then
    target := submit.queue;
    if not exists (select from rota.queue q where q.name = target) then
      raise exception using errcode = 'undefined_object', message = concat('queue ', quote_literal(target),
        ' is unknown: check the name, start a worker that serves it, or leave it out to use the queue of the handler');
    end if;
  end if;

  if with_secrets is not null then  -- as `refuse_plain` in sched/handlers/secret_places.py
    with recursive part(path, shape, given) as (
      select short_name, with_secrets, submit.args
      union
      select inside.* from part p, lateral (
        select p.path, with_secrets -> '$defs' -> substring(p.shape ->> '$ref' from '[^/]*$'), p.given
        union all select p.path, branch, p.given from jsonb_array_elements(p.shape -> 'anyOf') branch
        union all select concat(p.path, '.', m.step), coalesce(p.shape -> 'properties' -> m.step, p.shape -> 'additionalProperties'), m.given
          from jsonb_each(case jsonb_typeof(p.given) when 'object' then p.given end) m(step, given)
        union all select concat(p.path, '[', i.n - 1, ']'), coalesce(p.shape -> 'prefixItems' -> (i.n::int - 1), p.shape -> 'items'), i.given
          from jsonb_array_elements(case jsonb_typeof(p.given) when 'array' then p.given end) with ordinality i(given, n)
      ) inside(path, shape, given) where inside.shape is not null)
    select min(path) into plain from part
    where shape @> '{"format": "password", "writeOnly": true}' and jsonb_typeof(given) = 'string';
    if plain is not null then
      raise exception using errcode = 'invalid_parameter_value',
        message = concat('argument ', plain, ' is secret, but was given as plain text: pass a SecretStr in Python, or encrypt it');
    end if;
  end if;

  if submit.order_key is not null then
    place := rota.next_position(submit.order_key, 1000000);
  end if;

  if submit.key is not null then
    body := case when submit.at is not null
        then concat('{"at":"', to_char(submit.at at time zone 'utc', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"'), '"}')
      when delay is not null then concat('{"after":', delay, case when delay = trunc(delay) then '.0' end, '}')
      else '{}' end;
    body := concat('[[', to_json(short_name), ',', to_json(target), ',', coalesce(to_json(submit.tenant)::text, 'null'), ',', body,
      ',[' || to_json(submit.order_key)::text || ',' || (submit.release_on_dead is true)::text || ']', '],',
      rota.canonical_json(submit.args), ']');
    hash := encode(sha256(convert_to(body, 'UTF8')), 'hex');
    loop
      insert into rota.key as k (scope, key, job_id, request, until)
      values ('', submit.key, job, hash, clock_timestamp() + interval '604800 s')
      on conflict (scope, key) do update
        set job_id = excluded.job_id, request = excluded.request, until = excluded.until
        where k.until < clock_timestamp() and not rota.key_lives(k.job_id, k.until);
      exit when found;
      select k.job_id, k.request into known from rota.key k where k.scope = '' and k.key = submit.key;
      if known.request = hash then
        if exists (select from rota.history h where h.job_id = known.job_id and h.outcome = 'cancelled') then
          raise exception using errcode = 'unique_violation', message = concat('key ', quote_literal(submit.key), ' belongs to job ',
            known.job_id, ', which was cancelled and will not run: use another key');
        end if;
        return known.job_id;
      elsif found then
        raise exception using errcode = 'unique_violation', message = concat('key ', quote_literal(submit.key), ' belongs to job ',
          known.job_id, ', which has another request: use another key, or send the same handler, args, queue, tenant and time');
      end if;
    end loop;
  end if;

  insert into rota.job (id, part, queue, next_run_at, scheduled_for, handler, tenant, args, created_at, order_key)
  values (job, get_byte(uuid_send(job), 15) & 63, target, case when place is null then greatest(due, moment) else '9999-12-29 00:00+00' end,
    due, short_name, submit.tenant, submit.args, moment, submit.order_key);
  if place is not null then
    insert into rota.order_place values (job, submit.order_key, place, submit.release_on_dead is true);
    insert into rota.order_note (order_key) values (submit.order_key);
  end if;
  -- A claim may have passed this time before the caller commits. The schedulers then read again from there.
  perform rota.notify_at_commit(case when place is null then concat('@j ', extract(epoch from greatest(due, moment)), ' ', target)
    else concat('@o ', extract(epoch from moment), ' ') end);
  return job;
end $$;


-- STEPS AND SIGNALS

create table rota.step (                    -- the stored results of a run's steps, and its waits (sched/model/steps.py)
  job_id uuid not null,
  scheduled_for timestamptz not null,
  step_name text not null,
  number integer not null,                  -- its place among the steps of its run
  begun_at timestamptz not null,
  ended_at timestamptz,                     -- null while it waits
  result text,                              -- JSON, exactly as the worker has written it
  until timestamptz,                        -- the end of a wait; 9999-12-01 without a timeout
  signals text[],                           -- the signals that end a wait earlier; empty for a sleep
  signal_name text,                         -- the one that has ended it
  checked_at timestamptz not null default clock_timestamp(),  -- once this is older than history is kept, housekeeping checks for the run
  turn integer,                             -- its place in the order in which the handler gets the outcomes
  after_turn integer,                       -- the highest turn that the handler had got when it began
  call_of text,                             -- in the row of a call that has no result, the name of its step
  error text,                               -- the latest error of that call
  attempts integer,                         -- how often the call has failed
  checkpoint text,                          -- the checkpoint of the call, as JSON
  call_id uuid,                             -- for `ctx.call`, the waiter on the edges to its children in `need`
  fingerprints text,                        -- the checksums of these children, as JSON
  tied boolean,                             -- one of them has a key or needs other jobs
  timed_out boolean,                        -- the call's timeout has cancelled some of them
  tasks text,                               -- the asyncio task that has called it, and its creators, as JSON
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
  key text not null,                        -- an idempotency key from the sender, or else a random one
  scheduled_for timestamptz,                -- the run that gets it; null for the only run of its job
  signal_name text not null,
  value jsonb not null,
  key_order text,                           -- the order of the keys in `value`
  sent_at timestamptz not null default clock_timestamp(),
  sent_by text not null,
  taken_by text,                            -- the wait that has received it
  checked_at timestamptz not null default clock_timestamp(),  -- as in `step`
  start text,                               -- the request of the submit that has sent it, as JSON (sched/store/common/start_signals.py)
  follows boolean not null default false,   -- if its job ends without taking it, it goes to the next job with the key of that request
  founder boolean not null default false,   -- its job was started for it
  primary key (job_id, key)
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_cost_delay = 0);
create index signal_checked on rota.signal (checked_at);
create index signal_unread on rota.signal (job_id) where follows and taken_by is null;

-- Wakes the run that waits for a signal. This runs at the commit, so a sender's open transaction blocks no run. It
-- locks the job's rows in `job`, `dead` and `run`. Otherwise the run could check for the signal and go to sleep before
-- the commit is visible. If the job has ended or was replaced by now, the commit fails. A replica session skips
-- that check, because it also copies old signals, and an error would stop a replication.
create function rota.wake_for_signal() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  moment timestamptz;
  woken text;
begin
  perform from rota.job where id = new.job_id and new.scheduled_for is null for key share;
  perform from rota.dead where job_id = new.job_id and coalesce(scheduled_for = new.scheduled_for, true) for key share;
  perform from rota.run where job_id = new.job_id and coalesce(scheduled_for = new.scheduled_for, true) for no key update;
  if current_setting('session_replication_role') <> 'replica' and (exists (select from rota.replaced_job where job_id = new.job_id) or not exists (
    select from rota.job where id = new.job_id and new.scheduled_for is null
    union all select from rota.run where job_id = new.job_id and coalesce(scheduled_for = new.scheduled_for, true)
    union all select from rota.dead where job_id = new.job_id and coalesce(scheduled_for = new.scheduled_for, true)
  )) then
    if new.follows then  -- a scheduler passes it on, also if the job was cancelled
      update rota.signal set sent_at = clock_timestamp() where job_id = new.job_id and key = new.key;
      return null;
    end if;
    raise exception using errcode = 'object_not_in_prerequisite_state', message = concat('job ', new.job_id,
      ' was replaced or has ended before this commit, so nothing would receive signal ', quote_literal(new.signal_name), ': see `rota show`');
  end if;
  moment := clock_timestamp();
  for woken in update rota.run r set retry_at = moment, ready_at = moment, claimed_at = moment, due_at = moment
  where r.job_id = new.job_id and coalesce(r.scheduled_for = new.scheduled_for, true) and r.claimed_at = r.retry_at and r.retry_at > moment
    and exists (select from rota.step s
      where s.job_id = r.job_id and s.scheduled_for = r.scheduled_for and s.ended_at is null and new.signal_name = any(s.signals))
    returning r.queue
  loop
    perform rota.notify_at_commit(concat('@r ', extract(epoch from moment), ' ', woken));
  end loop;
  return null;
end $$;

revoke execute on function rota.wake_for_signal from public;

create constraint trigger wake_for_signal after insert on rota.signal deferrable initially deferred
for each row execute function rota.wake_for_signal();

alter table rota.signal enable always trigger wake_for_signal;  -- also for a sender in a replica session

-- Stores a signal, and returns a `Verdict` of sched/model/steps.py. One statement reads all tables, because a job moves
-- between them.
create function rota.add_signal(job uuid, tick timestamptz, name text, given jsonb, own_key text, sender text,
  its_start text default null, is_founder boolean default false, its_order text default null) returns text language plpgsql as $$
declare
  verdict text;
begin
  loop
    select case
      when g.key is not null then
        case when (g.signal_name, g.value) = (add_signal.name, given) and coalesce(g.scheduled_for = tick, true) then 'duplicate' else 'conflict' end
      when tick is null and (j.schedule is not null or r.n > 1) then 'schedule'
      when r.n = 0 and (tick is not null or j.id is null) then
        case when exists (select from rota.history h where h.job_id = job and coalesce(h.scheduled_for = tick, true)) then 'ended' else 'unknown' end
      when (select count(*) from rota.signal o where o.job_id = job) >= 10000 then 'full' end
    into verdict
    from (select count(*) as n from (
      select from rota.run where job_id = job and coalesce(scheduled_for = tick, true)
      union all select from rota.dead where job_id = job and coalesce(scheduled_for = tick, true)) x) r
    left join rota.job j on j.id = job
    left join rota.signal g on g.job_id = job and g.key = own_key;
    if verdict is not null then
      return verdict;
    end if;
    insert into rota.signal (job_id, key, scheduled_for, signal_name, value, sent_by, start, follows, founder, key_order)
    values (job, own_key, tick, add_signal.name, given, sender, its_start, its_start is not null, is_founder, its_order) on conflict do nothing;
    if found then
      return 'sent';
    end if;
  end loop;
end $$;

-- Sends a signal from SQL. It returns false if the job already has it under this key, and runs with the rights of its caller.
create function rota.signal(
  job uuid,
  name text,
  value jsonb default 'null',
  key text default null,
  scheduled_for timestamptz default null    -- names one run of a schedule
) returns boolean language plpgsql set standard_conforming_strings = on as $$
declare
  verdict text;
begin
  if (length(name) between 1 and 200 and name !~ '^\s|\s$') is not true or length(key) not between 1 and 200 or key ~ '^\s|\s$' then
    raise exception using errcode = 'invalid_parameter_value', message = concat('the signal has the name ', quote_nullable(left(name, 210)),
      ' and the key ', quote_nullable(left(key, 210)), ': give texts of 1 to 200 characters, without spaces at their ends');
  elsif octet_length(value::text) > 1048576 then
    raise exception using errcode = 'invalid_parameter_value', message = concat('the value of signal ', quote_literal(name), ' has ',
      octet_length(value::text), ' bytes, the limit is 1048576: send a reference to the data');
  end if;
  verdict := rota.add_signal(job, scheduled_for, name, coalesce(value, 'null'), coalesce(key, gen_random_uuid()::text), session_user);
  if verdict in ('sent', 'duplicate') then
    return verdict = 'sent';
  end if;
  raise exception using
    errcode = case verdict when 'conflict' then 'unique_violation' when 'unknown' then 'undefined_object'
      else 'object_not_in_prerequisite_state' end,
    message = concat('job ', coalesce(job::text, 'null'), case verdict
      when 'conflict' then concat(' has another signal with key ', quote_literal(key), ': use another key')
      when 'unknown' then ' does not exist, or has no such run: give the id that its submit has returned'
      when 'ended' then concat(' has ended, so nothing would receive signal ', quote_literal(name), ': see `rota show`')
      when 'schedule' then ' is a schedule, which has many runs: name one of them with scheduled_for'
      else ' already has 10000 signals, which is the limit: continue in a new job' end);
end $$;

-- Sends a signal to the job that has a key, and first submits that job if none is alive. Returns the job's id. It has
-- the rules of sched/store/common/start_signals.py, and runs with the rights of its caller.
create function rota.start_or_signal(
  handler text,
  args jsonb,
  key text,
  signal text,
  value jsonb default 'null',
  signal_key text default null,             -- an idempotency key for the signal
  queue text default null,
  tenant text default null,
  after interval default null
) returns uuid language plpgsql set standard_conforming_strings = on as $$
#variable_conflict use_variable
declare
  given constant jsonb := coalesce(value, 'null');
  own_key constant text := coalesce(signal_key, gen_random_uuid()::text);
  receipt constant text := encode(sha256(convert_to(key || chr(10) || own_key, 'UTF8')), 'hex');
  hash constant text := encode(sha256(convert_to(rota.canonical_json(jsonb_build_array(signal, given)), 'UTF8')), 'hex');
  known record;
  former uuid;
  job uuid;
  request text;
  verdict text := 'ended';
begin
  if (length(key) between 1 and 200 and length(signal) between 1 and 200 and signal !~ '^\s|\s$') is not true
      or length(own_key) not between 1 and 200 or own_key ~ '^\s|\s$' or octet_length(given::text) > 1048576 then
    raise exception using errcode = 'invalid_parameter_value', message = concat('the key is ', quote_nullable(left(key, 210)), ', the signal ',
      quote_nullable(left(signal, 210)), ' and its key ', quote_nullable(left(signal_key, 210)),
      ': give texts of 1 to 200 characters, without spaces at their ends, and a value of at most 1 MiB');
  end if;
  for known in select m.kind, m.host, m.pid, m.version from rota.member m where m.state = 'live' and m.version ~ '^0[.][0-5][.]' loop
    raise exception using errcode = 'object_not_in_prerequisite_state', message = concat('a submit with a signal needs Rota 0.6, but ',
      format('%s %s:%s (%s)', known.kind, known.host, known.pid, known.version), ' is older. Upgrade it, and try again');
  end loop;
  job := rota.submit(handler, args, queue => queue, tenant => tenant, after => after);  -- it checks the request in any case
  select jsonb_build_object('handler', j.handler, 'queue', j.queue, 'tenant', j.tenant, 'args', rota.canonical_json(j.args), 'key', key,
    'request', hash, 'when', jsonb_strip_nulls(jsonb_build_object('after', extract(epoch from after)::float8)))::text
  into request from rota.job j where j.id = job;

  insert into rota.key as k values ('', key, job, '', 'epoch'), ('receipts/', receipt, job, '', 'epoch')
  on conflict on constraint key_pkey do update set until = k.until where false;
  select k.job_id, k.request into known from rota.key k where k.scope = 'receipts/' and k.key = receipt and k.until > clock_timestamp();
  if found then
    if known.request <> hash then
      raise exception using errcode = 'unique_violation', message = concat('signal_key ', quote_literal(signal_key),
        ' belongs to another signal for key ', quote_literal(key), ': use another one');
    end if;
    delete from rota.job j where j.id = job;
    return known.job_id;
  end if;

  select k.job_id into former from rota.key k where k.scope = '' and k.key = key and k.until > 'epoch';
  if exists (select from rota.job j where j.id = former union all select from rota.run r where r.job_id = former) then
    verdict := rota.add_signal(former, null, signal, given, own_key, session_user, request);
  end if;
  if verdict = 'ended' then
    insert into rota.former_key select k.job_id, k.scope, k.key, k.request from rota.key k
    where k.scope = '' and k.key = key and exists (select from rota.dead d where d.job_id = former) on conflict do nothing;
    update rota.key k set job_id = job, request = hash, until = clock_timestamp() + interval '604800 s' where k.scope = '' and k.key = key;
    verdict := rota.add_signal(job, null, signal, given, own_key, session_user, request, true);
    -- These keep their place before the new signal. A scheduler decides about those of a job that has not succeeded.
    update rota.signal g set job_id = job, founder = false where g.job_id = former and g.follows and g.taken_by is null and g.key <> own_key
      and exists (select from rota.history h where h.job_id = former and h.outcome = 'succeeded');
  else
    delete from rota.job j where j.id = job;
    job := former;
  end if;
  if verdict not in ('sent', 'duplicate') then
    raise exception using errcode = 'object_not_in_prerequisite_state', message = concat('job ', job, ' has key ', quote_literal(key), ', but ',
      case verdict when 'schedule' then 'is a schedule: use another key' when 'conflict' then 'has another signal with this signal_key: use another one'
        else 'already has 10000 signals, which is the limit: let its handler return from time to time' end);
  end if;
  update rota.key k set job_id = job, request = hash, until = clock_timestamp() + interval '604800 s' where k.scope = 'receipts/' and k.key = receipt;
  return job;
end $$;

grant execute on function rota.add_signal, rota.signal, rota.start_or_signal to public;


-- FIRST ROWS

insert into rota.store default values;
insert into rota.migration values ('0902');
insert into rota.broker_in_use (name) values ('RabbitMQ');
insert into rota.duty (name) values ('recovery'), ('retention'), ('turns');
insert into rota.access (username, action, tenant) values ('*', 'submit', '');  -- every sender may submit jobs without a tenant
