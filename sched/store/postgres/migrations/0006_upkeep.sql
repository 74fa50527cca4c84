-- Autovacuum settings for each table, and the results of the duty that drops old history.
-- Readers and writers can pass all locks taken here. A running vacuum is cancelled.

-- Rows enter and leave within seconds, and every claim reads the dead entries at the start of an index. Without pauses,
-- a vacuum of so small a table takes only a moment.
alter table rota.job set (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 0);
alter table rota.run set (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 0);

-- A few rows that are updated every second. They fit into a page or two if dead ones are removed quickly.
alter table rota.member set (autovacuum_vacuum_threshold = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_cost_delay = 0);
alter table rota.partition set (autovacuum_vacuum_threshold = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_cost_delay = 0);
alter table rota.duty set (fillfactor = 50,
  autovacuum_vacuum_threshold = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_cost_delay = 0);

-- Sometimes large, and emptied from one end.
alter table rota.key set (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
alter table rota.dead set (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_cost_delay = 0);

-- Append-only. If the first vacuum freezes all rows, no later vacuum reads them. New days get the same settings (create_history_days.py).
do $$
declare day regclass;
begin
  for day in select inhrelid::regclass from pg_inherits where inhparent = 'rota.history'::regclass loop
    execute format('alter table %s set (autovacuum_freeze_min_age = 0, autovacuum_vacuum_insert_threshold = 10000)', day);
  end loop;
end $$;

alter table rota.duty add column told jsonb;  -- the results of its last round
