-- The AMQP user who submitted a job. Empty for a message without user_id, null for Python, the command line and handlers.
alter table rota.job add column submitter text;
alter table rota.run add column submitter text;
alter table rota.dead add column submitter text;
alter table rota.history add column submitter text;

create table rota.access (
  username text not null,   -- an AMQP user, or * for every sender
  action text not null constraint access_action check (action in ('submit', 'change', 'redrive')),
  handler text,             -- null for all but rota_command
  queue text,               -- null for all
  tenant text               -- null for all, empty for jobs without a tenant
);
create unique index access_once on rota.access
  (username, action, coalesce(handler, ''), coalesce(queue, ''), coalesce(tenant, '*'));
insert into rota.access (username, action, tenant) values ('*', 'submit', '');

insert into rota.duty (name) values ('queues');
