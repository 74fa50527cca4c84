-- Lets one transaction submit many jobs to an order key in linear time. Members of 0.6 work without knowing it.

alter table rota.order_line add column owner xid8, add column repeats integer;
