-- Renames `key_order`, which was easily mistaken for `order_key`, and the function that stores a signal.
-- Clients before 0.8 do not check the schema's version. But they use these names, so they now fail before they store anything.

alter table rota.job rename column key_order to json_order;
alter table rota.run rename column key_order to json_order;
alter table rota.dead rename column key_order to json_order;
alter table rota.history rename column key_order to json_order;
alter table rota.run_checkpoint rename column key_order to json_order;
alter table rota.signal rename column key_order to json_order;

do $$
declare
  former constant regprocedure := to_regprocedure('rota.add_signal(uuid, timestamptz, text, jsonb, text, text, text, boolean, text)');
begin
  if former is not null then
    execute concat('alter function ', former, ' rename to store_signal');
  end if;
end $$;
