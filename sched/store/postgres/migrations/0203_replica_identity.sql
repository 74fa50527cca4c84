-- A replica identity for each table without a primary key. Postgres refuses updates and deletes in a published table that has none.
-- This changes only the catalog. `create_history_days.py` does the same for new days.

-- History comes first, because members lock it before its days.
do $$ declare day regclass; begin
  alter table rota.history replica identity full;
  for day in select inhrelid from pg_inherits where inhparent = 'rota.history'::regclass loop
    execute concat('alter table ', day, ' replica identity full');
  end loop;
  alter table rota.access replica identity full;
  alter table rota.store replica identity full;
end $$;
