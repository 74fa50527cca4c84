alter table rota.job add column app text, add column needs text, add column predecessor uuid, add column reported_death text;
alter table rota.run add column app text, add column predecessor uuid, add column reported_death text;
alter table rota.dead add column app text, add column predecessor uuid, add column reported_death text;

-- Earlier releases have ignored an `after` that is no id.
update rota.job set app = policy ->> 'app', needs = policy ->> 'needs', reported_death = policy ->> 'dead',
  predecessor = substring(policy ->> 'after' from '^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$')::uuid,
  policy = nullif(policy - '{app,needs,after,dead}'::text[], '{}')
where jsonb_typeof(policy) = 'object' and policy ?| '{app,needs,after,dead}';
update rota.run set app = policy ->> 'app', reported_death = policy ->> 'dead',
  predecessor = substring(policy ->> 'after' from '^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$')::uuid,
  policy = nullif(policy - '{app,needs,after,dead}'::text[], '{}')
where jsonb_typeof(policy) = 'object' and policy ?| '{app,needs,after,dead}';
update rota.dead set app = policy ->> 'app', reported_death = policy ->> 'dead',
  predecessor = substring(policy ->> 'after' from '^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$')::uuid,
  policy = nullif(policy - '{app,needs,after,dead}'::text[], '{}')
where jsonb_typeof(policy) = 'object' and policy ?| '{app,needs,after,dead}';
update rota.member set state = 'dead', ended_at = clock_timestamp(), wakes_at = null where state = 'live';

-- Clients of every release send these four facts as a part of the policy. sched/model/policy.py has the same rule in `to_columns`.
-- An older client's pause turns a held run into a job without them. A stable function still sees that run.
create function rota.move_ties() returns trigger language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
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
    new.policy := nullif(new.policy - '{app,needs,after,dead}'::text[], '{}');
  end if;
  return new;
end $$;

revoke execute on function rota.move_ties from public;

create trigger move_ties before insert or update of policy on rota.job for each row
when (new.policy ?| '{app,needs,after,dead}' or new.changes is not null) execute function rota.move_ties();

create or replace function rota.react_to_death() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  moment constant timestamptz := clock_timestamp();
  rfc3339 constant text := 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"';
  tick constant text := to_char(new.scheduled_for at time zone 'utc', rfc3339);
  error constant jsonb := new.errors -> -1;
  its_app text;
  target jsonb;
  job uuid;
begin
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
  insert into rota.job (id, part, queue, handler, tenant, next_run_at, scheduled_for, created_at, args, policy, reported_death)
  values (job, get_byte(uuid_send(job), 15) & 63, target ->> 'queue', target ->> 'handler', new.tenant, moment, moment, moment,
    jsonb_build_object(target ->> 'parameter', jsonb_build_object(
      'job_id', new.job_id, 'scheduled_for', tick, 'handler', new.handler, 'queue', new.queue, 'tenant', new.tenant, 'args', new.args,
      'reason', new.reason, 'died_at', to_char(new.died_at at time zone 'utc', rfc3339), 'attempts', new.attempt,
      'redrives', coalesce(jsonb_array_length(new.lineage), 0),
      'error_type', error -> 'type', 'error_message', error -> 'message', 'traceback', error -> 'traceback')),
    (select jsonb_object_agg(e.key, e.value) from jsonb_each(new.policy) e where e.key in ('meta', 'trace')),
    concat(new.job_id, '@', tick));
  perform pg_notify('rota_wake', floor(extract(epoch from moment))::bigint::text);
  return null;
end $$;

drop trigger on_dead on rota.dead;
create trigger on_dead after insert or update of fence on rota.dead for each row
when (new.reported_death is null) execute function rota.react_to_death();

create or replace function rota.check_redrive() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
  if exists (select from rota.run where job_id = old.job_id and scheduled_for = old.scheduled_for
      and lineage -> -1 ->> 'died_at' = to_char(old.died_at at time zone 'utc', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"')
      and ((backfill, predecessor, reported_death) is distinct from (old.backfill, old.predecessor, old.reported_death)
        or errors @> '[{"after_commit": true}]')) then
    raise exception using errcode = 'check_violation', message = 'this client is too old to redrive run ' || old.job_id || ': upgrade it';
  end if;
  return null;
end $$;

drop trigger check_redrive on rota.dead;
create trigger check_redrive after delete on rota.dead for each row
when (num_nonnulls(old.backfill, old.predecessor, old.reported_death) > 0 or old.errors @> '[{"after_commit": true}]')
execute function rota.check_redrive();
