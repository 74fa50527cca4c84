-- Sending or taking a signal does not read the other signals of its job.

alter table rota.signal add column number integer;  -- how many signals its job had with it (RECOUNT in sched/model/steps.py)

create index signal_latest on rota.signal (job_id, sent_at, number) where number is not null;
create index signal_next on rota.signal (job_id, taken_by, signal_name, sent_at, key);
