-- The reconciler's data: when a run's message should have reached the broker, and how often it was suspected to be lost.

alter table rota.run add column dispatched_at timestamptz;          -- when the run got a later number; the first one dates from claimed_at
alter table rota.run add column audits smallint not null default 0; -- how often its message was assumed lost

insert into rota.duty (name) values ('reconciler');
