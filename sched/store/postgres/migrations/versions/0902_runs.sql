alter table rota.job add column runs integer;
