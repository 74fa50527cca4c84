-- A run that has limits is `held` until each of them has room. Ticks that wait for another run of their job stay in `job`.

create table rota.limits (
  name text primary key,                    -- the name of a limit in the code, queue:NAME or tenant:NAME
  handlers text[] not null default '{}',
  key text,                                 -- the argument that is the key, or tenant
  code jsonb not null default '{}',         -- the rules from the code
  own jsonb not null default '{}',          -- the rules that users have set, which override them
  state jsonb not null default '{}'         -- its pause, its breaker, and whose turn is next
) with (fillfactor = 50);
insert into rota.duty (name) values ('turns');  -- locked to start held runs

alter table rota.job add column held boolean not null default false;  -- a run of this schedule has to end first
update rota.job set schedule = schedule || '{"overlap": "wait"}' where schedule ->> 'overlap' = 'buffer_one';
update rota.job set schedule = schedule || '{"overlap": "wait", "misfire": "run_all", "catchup_limit": 1000}'
where schedule ->> 'overlap' = 'buffer_all';
drop index rota.job_schedule;
create index job_schedule on rota.job (queue, next_run_at) where schedule is not null and not paused and not held;
create index job_held on rota.job (id) where held;

alter table rota.run drop constraint run_state;
alter table rota.run drop column followed, add column limits text collate "C";  -- the queue, and the limits with their keys
update rota.run set state = 'held', limits = jsonb_build_array(queue, jsonb_build_array('job:' || job_id, ''))::text
where state = 'buffered';
alter table rota.run add constraint run_state check (state in ('waiting', 'running', 'retrying', 'held')),
  add constraint run_held check ((state = 'held') = (ready_at is not distinct from '9999-12-31 00:00+00')) not valid;
drop index rota.run_held;
create index run_held on rota.run (limits, due_at) where ready_at = '9999-12-31 00:00+00';
create index run_held_until on rota.run (expires_at) where ready_at = '9999-12-31 00:00+00' and expires_at is not null;
create index run_slots on rota.run (limits) where limits is not null and ready_at is distinct from '9999-12-31 00:00+00';
drop index rota.run_claimed;
create index run_claimed on rota.run (claimed_at) where ready_at is distinct from '9999-12-31 00:00+00';
