-- A run or step says in `waits_for` why it waits, and `sleeping` becomes a state. Until now, times in the year 9999 have stood for that,
-- and a sleeping run was `retrying`, with its wake-up time in `claimed_at`. The dispatch numbers 0 and -1 become null.

drop index rota.run_claimed, rota.run_slots, rota.run_held, rota.run_held_until;
alter table rota.run drop constraint run_state, drop constraint run_retry, drop constraint run_held,
  add column waits_for text, add column given_turn_at timestamptz, alter column dispatch drop not null;
alter table rota.step add column waits_for text;

update rota.run set state = 'sleeping', dispatch = null, claimed_at = coalesce(begun_at, scheduled_for),
  waits_for = case retry_at when '9999-12-01 00:00+00' then 'signal' else 'time' end,
  due_at = case retry_at when '9999-12-01 00:00+00' then coalesce(begun_at, scheduled_for) else due_at end,
  retry_at = nullif(retry_at, '9999-12-01 00:00+00'), ready_at = nullif(retry_at, '9999-12-01 00:00+00')
where state = 'retrying' and claimed_at = retry_at;

update rota.run set dispatch = null, given_turn_at = case dispatch when -1 then claimed_at end,
  waits_for = case when state = 'held' then 'limit' when ready_at = '9999-12-29 00:00+00' then 'turn' end,
  ready_at = case when state <> 'held' then nullif(ready_at, '9999-12-29 00:00+00') end
where state = 'held' or dispatch <= 0;

update rota.step set until = null, waits_for = 'signal' where until = '9999-12-01 00:00+00';

alter table rota.run
  add constraint run_state check (state in ('waiting', 'running', 'retrying', 'held', 'sleeping')),
  add constraint run_retry check (state = 'sleeping' or (state = 'retrying') = (retry_at is not null)),
  add constraint run_held check ((state = 'held') = (waits_for is not distinct from 'limit')) not valid;
create index run_claimed on rota.run (claimed_at) where waits_for is null;
create index run_slots on rota.run (limits) where limits is not null and waits_for is null;
create index run_waiting on rota.run (waits_for, ready_at) where waits_for <> 'limit';
create index run_held on rota.run (limits, due_at) where waits_for = 'limit';
create index run_held_until on rota.run (expires_at) where waits_for = 'limit' and expires_at is not null;
