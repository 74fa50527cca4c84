-- Adds the tables of the broker in the store, and records which broker the members use.

create table rota.broker_in_use (           -- one row: the broker that all members use
  only_row boolean primary key default true constraint broker_once check (only_row),
  name text not null,
  since bigint not null default 0           -- the message of a lower dispatch number is in a former broker
);

-- The other three tables are empty unless that broker is the store itself (sched/broker/postgres).
create table rota.broker_queue (name text primary key);

create table rota.broker_message (
  id bigint generated always as identity primary key,
  queue text not null,                      -- the broker's name, such as rota.q.mail
  redelivered boolean not null default false,
  visible_at timestamptz not null,          -- no consumer takes it earlier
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
  spare text[] not null default '{}'        -- the queues in which it has room for several
) with (fillfactor = 50, autovacuum_vacuum_threshold = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_cost_delay = 0);

insert into rota.broker_in_use (name) values ('RabbitMQ');
