-- Keeps lookups of a job's place away from the index of lines.

drop index rota.order_place_line;
create index order_place_line on rota.order_place (order_key, position, uuid_send(job_id));
