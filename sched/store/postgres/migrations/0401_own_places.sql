-- Moves the facts that `key`, `errors`, `options` and `stats` held on the side to their own tables and columns. It needs a stop.

create table rota.run_checkpoint (          -- the latest checkpoint that a block has committed for a tick; it outlasts a death
  job_id uuid not null,
  scheduled_for timestamptz not null,
  value jsonb not null,
  primary key (job_id, scheduled_for)
);

-- The latest report of each running attempt. An update of `run` would make the handler's REPEATABLE READ transaction fail.
create table rota.run_progress (
  fence bigint primary key,
  job_id uuid not null,
  report jsonb not null
);

create table rota.former_name (             -- the names of schedules that have ended, so that people can still find them
  name text primary key,
  job_id uuid not null,
  until timestamptz not null
);

create table rota.applied_schedule (        -- what `rota apply` remembers of a declared schedule, also after it has ended
  name text primary key,
  memories jsonb not null                   -- by app: the latest job, its request, the runs that it has made, and its pause
);

create table rota.replaced_job (            -- jobs that `on_conflict="replace"` has replaced while they ran or were dead
  job_id uuid primary key,                  -- it gets no further attempt
  replacement uuid not null
);

create table rota.key_runner (              -- the replaced job of a key that was still running; later jobs of the key wait for it
  scope text not null,
  key text not null,
  job_id uuid not null,
  primary key (scope, key)
);

create table rota.regating (                -- one row while schedulers apply a change of limits to the held runs
  only_row boolean primary key default true constraint regating_once check (only_row),
  after_job uuid,                           -- with after_tick, the last run that they have seen
  after_tick timestamptz,
  again boolean not null                    -- another pass has to follow
);

-- Roles keep the rights that they had on these facts.
do $$
declare
  given record;
begin
  for given in
    select a.privilege_type, case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
    from pg_class c, aclexplode(c.relacl) a where c.oid = 'rota.key'::regclass and a.grantee <> c.relowner
  loop
    execute 'grant ' || given.privilege_type || ' on rota.run_checkpoint, rota.run_progress, rota.former_name, rota.applied_schedule, rota.replaced_job,'
      || ' rota.key_runner, rota.regating to ' || given.grantee;
  end loop;
end $$;

with moved as (
  delete from rota.key where starts_with(scope, 'running job of ') or scope in (
    'committed checkpoints', 'progress of attempts', 'former names', 'declared schedules', 'replaced jobs', 'pass over held runs')
  returning *
),
checkpoints as (
  insert into rota.run_checkpoint select job_id, split_part(key, '@', 2)::timestamptz, request::jsonb from moved
  where scope = 'committed checkpoints'
),
names as (insert into rota.former_name select key, job_id, until from moved where scope = 'former names'),
memories as (insert into rota.applied_schedule select key, request::jsonb from moved where scope = 'declared schedules'),
replacements as (insert into rota.replaced_job select job_id, request::uuid from moved where scope = 'replaced jobs'),
runners as (insert into rota.key_runner select substr(scope, 16), key, job_id from moved where starts_with(scope, 'running job of '))
insert into rota.regating (again) select true from moved where scope = 'pass over held runs';

alter table rota.run add column backfill text, add column paused_by text, add column paused_reason text, add column paused_at timestamptz;
alter table rota.dead add column backfill text;
alter table rota.history add column backfill text, add column goes_on boolean not null default false;
update rota.run set backfill = errors -> 0 ->> 'message', errors = nullif(errors - 0, '[]') where errors -> 0 ? 'backfill';
update rota.dead set backfill = errors -> 0 ->> 'message', errors = nullif(errors - 0, '[]') where errors -> 0 ? 'backfill';
update rota.history set backfill = errors -> 0 ->> 'message', errors = nullif(errors - 0, '[]') where errors -> 0 ? 'backfill';
update rota.run set paused_by = errors -> -1 ->> 'by', paused_reason = errors -> -1 ->> 'reason',
  paused_at = (errors -> -1 ->> 'at')::timestamptz, errors = nullif(errors - -1, '[]')
where errors -> -1 @> '{"type": "Paused", "interruption": true}';

alter table rota.handler add column declarations jsonb;
update rota.handler set declarations = options -> 'declared', options = options - 'declared';

alter table rota.member add column trends jsonb;
update rota.member set trends = stats -> 'trends', stats = stats - 'trends';
update rota.member set state = 'dead', ended_at = clock_timestamp(), wakes_at = null where state = 'live';

alter table rota.member add constraint upgrade_this_member check (state <> 'live' or version !~ '^0[.][0-3][.]');
alter table rota.key add constraint upgrade_this_client check (
  scope not in ('committed checkpoints', 'former names', 'declared schedules', 'replaced jobs', 'pass over held runs')
  and not starts_with(scope, 'running job of '));
alter table rota.run add constraint upgrade_this_client check (
  not (errors -> 0 ? 'backfill' or errors -> -1 @> '{"type": "Paused", "interruption": true}')
  and (paused_by is null or starts_with(limits, '["",')));
