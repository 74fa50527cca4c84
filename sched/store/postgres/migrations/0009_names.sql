-- Apps may have handlers of the same name. The store knows which queues the workers of each app serve.

alter table rota.handler drop constraint handler_pkey, add primary key (name, app);

create table rota.served (
  queue text not null,
  app text not null,
  seen_at timestamptz not null,             -- when a worker last announced it
  primary key (queue, app)
);
insert into rota.served select queue, app, max(seen_at) from rota.handler group by queue, app;
