-- A live member whose last heartbeat is older than its own lease is silent (sched/store/status.py).
alter table rota.member add column lease_s float8 not null default 15;
