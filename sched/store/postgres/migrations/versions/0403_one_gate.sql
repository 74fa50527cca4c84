create table rota.cancelled_run (           -- runs that were cancelled during an attempt; they get no further one
  job_id uuid not null,                     -- an update of `run` would hold up that attempt, or make its transaction fail
  scheduled_for timestamptz not null,
  reason text not null,
  primary key (job_id, scheduled_for)
);

create table rota.paused_run (              -- runs that were paused when their job had no row; their next start holds them
  job_id uuid not null,                     -- it is apart from `run` for the same reason as `cancelled_run`
  scheduled_for timestamptz not null,
  paused_by text not null,
  paused_at timestamptz not null,
  paused_reason text,
  primary key (job_id, scheduled_for)
);

create table rota.former_key (              -- keys that `on_conflict="keep"` has taken from dead jobs; a redrive gives them back
  job_id uuid primary key,
  scope text not null,
  key text not null,
  request text not null
);

create table rota.latest_start (            -- the latest real start under each rate; sched/model/limits/pace.py has the rule
  scope text primary key,                   -- a hash of the limit's name, with or without a key
  began timestamptz not null,
  matters timestamptz not null              -- housekeeping deletes the row after this time
) with (fillfactor = 50);

-- Roles get the rights that they have on keys, and on limits.
do $$
declare
  given record;
begin
  for given in
    select a.privilege_type, case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
    from pg_class c, aclexplode(c.relacl) a where c.oid = 'rota.key'::regclass and a.grantee <> c.relowner
  loop
    execute 'grant ' || given.privilege_type || ' on rota.cancelled_run, rota.paused_run, rota.former_key to ' || given.grantee;
  end loop;
  for given in
    select a.privilege_type, case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
    from pg_class c, aclexplode(c.relacl) a where c.oid = 'rota.limits'::regclass and a.grantee <> c.relowner
  loop
    execute 'grant ' || given.privilege_type || ' on rota.latest_start to ' || given.grantee;
  end loop;
end $$;

alter table rota.job add column reported_handler text;
alter table rota.run add column reported_handler text, add column paced boolean not null default false;
alter table rota.dead add column reported_handler text, add column limits text collate "C";
alter table rota.need add column own boolean, add column leaf boolean;
alter table rota.job add column members_paused boolean;
update rota.member set state = 'dead', ended_at = clock_timestamp(), wakes_at = null where state = 'live';

create or replace function rota.move_ties() returns trigger language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
begin
  if tg_op = 'INSERT' and new.changes is not null then
    select coalesce(new.predecessor, r.predecessor), coalesce(new.reported_death, r.reported_death)
    into new.predecessor, new.reported_death
    from (select) one left join rota.run r on r.job_id = new.id and r.scheduled_for = new.scheduled_for;
  end if;
  if jsonb_typeof(new.policy) = 'object' then
    new.app := coalesce(new.policy ->> 'app', new.app);
    new.needs := coalesce(new.policy ->> 'needs', new.needs);
    new.predecessor := coalesce((new.policy ->> 'after')::uuid, new.predecessor);
    new.reported_death := coalesce(new.policy ->> 'dead', new.reported_death);
    new.reported_handler := coalesce(new.policy ->> 'dead_handler', new.reported_handler);
    new.policy := nullif(new.policy - '{app,needs,after,dead,dead_handler}'::text[], '{}');
  end if;
  return new;
end $$;

drop trigger move_ties on rota.job;
create trigger move_ties before insert or update of policy on rota.job for each row
when (new.policy ?| '{app,needs,after,dead,dead_handler}' or new.changes is not null) execute function rota.move_ties();

create or replace function rota.react_to_death() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  moment constant timestamptz := clock_timestamp();
  rfc3339 constant text := 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"';
  tick constant text := to_char(new.scheduled_for at time zone 'utc', rfc3339);
  error constant jsonb := new.errors -> -1;
  its_app text;
  target jsonb;
  job uuid;
  earlier constant text[] := regexp_match(new.reported_death, '^([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})@([0-9T:.-]{26}Z)$');
begin
  if new.reported_death is not null and (earlier is null
      or exists (select from rota.run where job_id = earlier[1]::uuid and scheduled_for = earlier[2]::timestamptz)
      or exists (select from rota.dead where job_id = earlier[1]::uuid and scheduled_for = earlier[2]::timestamptz)
      or exists (select from rota.history where job_id = earlier[1]::uuid and scheduled_for = earlier[2]::timestamptz
        and outcome <> 'succeeded')) then
    return null;
  end if;
  select h.app, h.options -> 'on_dead' -> 'own' into its_app, target from rota.handler h where h.name = new.handler
  order by exists (select from rota.served s where s.queue = new.queue and s.app = h.app) desc, h.seen_at desc limit 1;
  if not found then
    select h.app into its_app from rota.served s join rota.handler h on h.app = s.app where s.queue = new.queue
    order by h.seen_at desc limit 1;
  end if;
  if target is null then
    select h.options -> 'on_dead' -> 'app' into target from rota.handler h
    where h.app = its_app and h.options -> 'on_dead' ? 'app'
      and h.seen_at > (select max(seen_at) from rota.handler where app = its_app) - interval '10 s'
    order by h.seen_at desc limit 1;
  end if;
  if target is null then
    return null;
  end if;

  job := encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid())  -- a UUIDv7
    placing substring(int8send((extract(epoch from moment) * 1000)::bigint) from 3) from 1 for 6), 52, 1), 53, 1), 'hex');
  insert into rota.job (id, part, queue, handler, tenant, next_run_at, scheduled_for, created_at, args, policy, reported_death, reported_handler)
  values (job, get_byte(uuid_send(job), 15) & 63, target ->> 'queue', target ->> 'handler', new.tenant, moment, moment, moment,
    jsonb_build_object(target ->> 'parameter', jsonb_build_object(
      'job_id', new.job_id, 'scheduled_for', tick, 'handler', new.handler, 'queue', new.queue, 'tenant', new.tenant, 'args', new.args,
      'reason', new.reason, 'died_at', to_char(new.died_at at time zone 'utc', rfc3339), 'attempts', new.attempt,
      'redrives', coalesce(jsonb_array_length(new.lineage), 0),
      'error_type', error -> 'type', 'error_message', error -> 'message', 'traceback', error -> 'traceback')),
    (select jsonb_object_agg(e.key, e.value) from jsonb_each(new.policy) e where e.key in ('meta', 'trace')),
    concat(new.job_id, '@', tick), new.handler);
  perform pg_notify('rota_wake', floor(extract(epoch from moment))::bigint::text);
  return null;
end $$;

drop trigger on_dead on rota.dead;
create trigger on_dead after insert or update of fence on rota.dead for each row execute function rota.react_to_death();
