alter table rota.step add column tied boolean, add column timed_out boolean;
