-- A run says in `waits_for` why it waits. Until now, times in the year 9999 have stood for that.

drop index rota.run_claimed, rota.run_slots, rota.run_held, rota.run_held_until;
alter table rota.run drop constraint run_held, add column waits_for text;

update rota.run set waits_for = case state when 'held' then 'limit' else 'turn' end, ready_at = null
where state = 'held' or state = 'waiting' and ready_at = '9999-12-29 00:00+00';

alter table rota.run add constraint run_held check ((state = 'held') = (waits_for is not distinct from 'limit')) not valid;
create index run_claimed on rota.run (claimed_at) where waits_for is null;
create index run_slots on rota.run (limits) where limits is not null and waits_for is null;
create index run_waiting on rota.run (waits_for, ready_at) where waits_for <> 'limit';
create index run_held on rota.run (limits, due_at) where waits_for = 'limit';
create index run_held_until on rota.run (expires_at) where waits_for = 'limit' and expires_at is not null;
