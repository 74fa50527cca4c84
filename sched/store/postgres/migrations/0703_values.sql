-- Stores the order of the keys in arguments, meta, results, checkpoints and signals. Members of 0.6 work without knowing it.

alter table rota.job add column key_order text;
alter table rota.run add column key_order text;
alter table rota.dead add column key_order text;
alter table rota.history add column key_order text, add column result_order text;
alter table rota.need add column result_order text;
alter table rota.run_checkpoint add column key_order text;
alter table rota.signal add column key_order text;

-- The function gets more parameters.
drop function if exists rota.add_signal(uuid, timestamptz, text, jsonb, text, text, text, boolean);
