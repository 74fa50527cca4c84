-- Indexes for the latest ended runs, of all jobs and of one job.

create index history_ended on rota.history (ended_at);
create index history_latest on rota.history (job_id, ended_at);
drop index rota.history_job;
