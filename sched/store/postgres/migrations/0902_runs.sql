-- Counts the runs of each schedule, so that a `max_runs` that is added later includes them.

alter table rota.job add column runs integer;
