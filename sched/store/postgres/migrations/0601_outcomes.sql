-- Stores the errors and checkpoints of steps.

alter table rota.step add column turn integer, add column after_turn integer, add column call_of text, add column error text,
  add column attempts integer, add column checkpoint text;
