-- Begins 0.8, which needs a stop. The store now records which SQL functions it has.

update rota.member set state = 'dead', ended_at = clock_timestamp(), wakes_at = null where state = 'live';
alter table rota.migration add column functions text, add column release text;
