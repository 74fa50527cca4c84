-- Moves all pauses into one table. Clients before 0.8 use the dropped and renamed columns, so they now fail before they store a pause.

create table rota.pause (
  kind text not null,
  target text not null,
  paused_by text,
  paused_at timestamptz,
  paused_reason text,
  paused_until timestamptz,
  primary key (kind, target)
);

do $$
declare
  given record;
begin
  for given in
    select a.privilege_type, case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
    from pg_class c, aclexplode(c.relacl) a where c.oid = 'rota.paused_run'::regclass and a.grantee <> c.relowner
  loop
    execute 'grant ' || given.privilege_type || ' on rota.pause to ' || given.grantee;
  end loop;
end $$;

insert into rota.pause select 'job', id::text, paused_by, paused_at, paused_reason from rota.job where paused;

insert into rota.pause
select distinct on (job_id, scheduled_for)
  'run', job_id::text || '@' || to_char(scheduled_for at time zone 'utc', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"'), paused_by, paused_at, paused_reason
from (
  select job_id, scheduled_for, paused_by, paused_at, paused_reason, 1 as rank from rota.run where paused_by is not null
  union all select job_id, scheduled_for, paused_by, paused_at, paused_reason, 2 from rota.paused_run) x
order by job_id, scheduled_for, rank;

-- The pause of a queue is that of its limit. The earliest releases had no such limit.
insert into rota.limits (name, key) select 'queue:' || name, 'tenant' from rota.queue where paused on conflict do nothing;
insert into rota.pause select 'limit', 'queue:' || name, paused_by, paused_at, paused_reason from rota.queue where paused;
insert into rota.pause
select 'limit', name, state ->> 'by', (state ->> 'since')::timestamptz, state ->> 'why',
  nullif(state ->> 'until', '9999-12-31T00:00:00.000000Z')::timestamptz
from rota.limits where state ? 'until' on conflict do nothing;
update rota.limits set state = state - '{until,since,by,why}'::text[] where state ? 'until';

-- An empty queue name in its gates has marked a run that a pause holds.
drop index rota.run_held_until;
alter table rota.run drop constraint run_held,
  add constraint run_held check ((state = 'held') = (waits_for in ('limit', 'pause') is true)) not valid;
update rota.run set waits_for = 'pause', limits = '[' || to_jsonb(queue)::text || substr(limits, 4)
where waits_for = 'limit' and starts_with(limits, '["",');
create index run_held_until on rota.run (expires_at) where waits_for in ('limit', 'pause') and expires_at is not null;

alter table rota.limits rename column state to gauge_state;
alter table rota.job drop column paused_by, drop column paused_at, drop column paused_reason;
alter table rota.run drop column paused_by, drop column paused_at, drop column paused_reason;
alter table rota.queue drop column paused_by, drop column paused_at, drop column paused_reason;
drop table rota.paused_run;
