-- Each word has one meaning. These renames change no row of the large tables.

alter table rota.run rename column limits to limit_group;
alter table rota.dead rename column limits to limit_group;
-- An index keeps its own copy of a column's name.
alter table rota.run_slots rename column limits to limit_group;
alter table rota.run_held rename column limits to limit_group;
alter table rota.run_urgent_held rename column limits to limit_group;

alter table rota.run rename column given_turn_at to promoted_at;
alter table rota.step rename column turn to outcome_number;
alter table rota.step rename column after_turn to after_outcome;

alter table rota.mailbox_letter rename to mailbox_message;
alter table rota.mailbox_message rename constraint mailbox_letter_pkey to mailbox_message_pkey;
alter sequence rota.mailbox_letter_id_seq rename to mailbox_message_id_seq;
