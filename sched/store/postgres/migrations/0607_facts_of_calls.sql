-- Lets a call of children keep the facts that a redrive needs.

alter table rota.step add column tied boolean, add column timed_out boolean;
