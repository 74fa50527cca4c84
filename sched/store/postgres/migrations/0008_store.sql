-- The store's id. Members compare it with the mark on the broker (sched/broker/rabbitmq/owner.py). Dumps contain it, so that a
-- restored store keeps its vhost.
create table rota.store (id uuid not null default gen_random_uuid());
create unique index store_once on rota.store ((true));
insert into rota.store default values;
