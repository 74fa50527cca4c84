alter table rota.step add column tasks text;
