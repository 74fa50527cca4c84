-- An index that finds the published runs which may begin ahead of their messages.

create index if not exists run_earlier on rota.run (queue, scheduled_for)
  where (limits is not null or order_key is not null) and ready_at is null and dispatch > 0;
