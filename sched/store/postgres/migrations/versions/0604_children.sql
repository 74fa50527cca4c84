alter table rota.step add column call_id uuid, add column fingerprints text;
create index step_call on rota.step (call_id) where call_id is not null;

alter table rota.signal add column start text, add column follows boolean not null default false, add column founder boolean not null default false;
create index signal_unread on rota.signal (job_id) where follows and taken_by is null;

create or replace function rota.wake_for_signal() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  moment timestamptz;
begin
  perform from rota.job where id = new.job_id and new.scheduled_for is null for key share;
  perform from rota.dead where job_id = new.job_id and coalesce(scheduled_for = new.scheduled_for, true) for key share;
  perform from rota.run where job_id = new.job_id and coalesce(scheduled_for = new.scheduled_for, true) for no key update;
  if current_setting('session_replication_role') <> 'replica' and (exists (select from rota.replaced_job where job_id = new.job_id) or not exists (
    select from rota.job where id = new.job_id and new.scheduled_for is null
    union all select from rota.run where job_id = new.job_id and coalesce(scheduled_for = new.scheduled_for, true)
    union all select from rota.dead where job_id = new.job_id and coalesce(scheduled_for = new.scheduled_for, true)
  )) then
    if new.follows then  -- a scheduler passes it on, also if the job was cancelled
      update rota.signal set sent_at = clock_timestamp() where job_id = new.job_id and key = new.key;
      return null;
    end if;
    raise exception using errcode = 'object_not_in_prerequisite_state', message = concat('job ', new.job_id,
      ' was replaced or has ended before this commit, so nothing would receive signal ', quote_literal(new.signal_name), ': see `rota show`');
  end if;
  moment := clock_timestamp();
  update rota.run r set retry_at = moment, ready_at = moment, claimed_at = moment, due_at = moment
  where r.job_id = new.job_id and coalesce(r.scheduled_for = new.scheduled_for, true) and r.claimed_at = r.retry_at and r.retry_at > moment
    and exists (select from rota.step s
      where s.job_id = r.job_id and s.scheduled_for = r.scheduled_for and s.ended_at is null and new.signal_name = any(s.signals));
  if found then
    perform rota.notify_at_commit(floor(extract(epoch from moment))::bigint::text);
  end if;
  return null;
end $$;

drop function rota.add_signal;
create function rota.add_signal(job uuid, tick timestamptz, name text, given jsonb, own_key text, sender text,
  its_start text default null, is_founder boolean default false) returns text language plpgsql as $$
declare
  verdict text;
begin
  loop
    select case
      when g.key is not null then
        case when (g.signal_name, g.value) = (add_signal.name, given) and coalesce(g.scheduled_for = tick, true) then 'duplicate' else 'conflict' end
      when tick is null and (j.schedule is not null or r.n > 1) then 'schedule'
      when r.n = 0 and (tick is not null or j.id is null) then
        case when exists (select from rota.history h where h.job_id = job and coalesce(h.scheduled_for = tick, true)) then 'ended' else 'unknown' end
      when (select count(*) from rota.signal o where o.job_id = job) >= 10000 then 'full' end
    into verdict
    from (select count(*) as n from (
      select from rota.run where job_id = job and coalesce(scheduled_for = tick, true)
      union all select from rota.dead where job_id = job and coalesce(scheduled_for = tick, true)) x) r
    left join rota.job j on j.id = job
    left join rota.signal g on g.job_id = job and g.key = own_key;
    if verdict is not null then
      return verdict;
    end if;
    insert into rota.signal (job_id, key, scheduled_for, signal_name, value, sent_by, start, follows, founder)
    values (job, own_key, tick, add_signal.name, given, sender, its_start, its_start is not null, is_founder) on conflict do nothing;
    if found then
      return 'sent';
    end if;
  end loop;
end $$;

create function rota.start_or_signal(
  handler text,
  args jsonb,
  key text,
  signal text,
  value jsonb default 'null',
  signal_key text default null,             -- an idempotency key for the signal
  queue text default null,
  tenant text default null,
  after interval default null
) returns uuid language plpgsql as $$
#variable_conflict use_variable
declare
  given constant jsonb := coalesce(value, 'null');
  own_key constant text := coalesce(signal_key, gen_random_uuid()::text);
  receipt constant text := encode(sha256(convert_to(key || chr(10) || own_key, 'UTF8')), 'hex');
  hash constant text := encode(sha256(convert_to(rota.canonical_json(jsonb_build_array(signal, given)), 'UTF8')), 'hex');
  known record;
  former uuid;
  job uuid;
  request text;
  verdict text := 'ended';
begin
  if (length(key) between 1 and 200 and length(signal) between 1 and 200 and signal !~ '^\s|\s$') is not true
      or length(own_key) not between 1 and 200 or own_key ~ '^\s|\s$' or octet_length(given::text) > 1048576 then
    raise exception using errcode = 'invalid_parameter_value', message = concat('the key is ', quote_nullable(left(key, 210)), ', the signal ',
      quote_nullable(left(signal, 210)), ' and its key ', quote_nullable(left(signal_key, 210)),
      ': give texts of 1 to 200 characters, without spaces at their ends, and a value of at most 1 MiB');
  end if;
  for known in select m.kind, m.host, m.pid, m.version from rota.member m where m.state = 'live' and m.version ~ '^0[.][0-5][.]' loop
    raise exception using errcode = 'object_not_in_prerequisite_state', message = concat('a submit with a signal needs Rota 0.6, but ',
      format('%s %s:%s (%s)', known.kind, known.host, known.pid, known.version), ' is older. Upgrade it, and try again');
  end loop;
  job := rota.submit(handler, args, queue => queue, tenant => tenant, after => after);  -- it checks the request in any case
  select jsonb_build_object('handler', j.handler, 'queue', j.queue, 'tenant', j.tenant, 'args', rota.canonical_json(j.args), 'key', key,
    'request', hash, 'when', jsonb_strip_nulls(jsonb_build_object('after', extract(epoch from after)::float8)))::text
  into request from rota.job j where j.id = job;

  insert into rota.key as k values ('', key, job, '', 'epoch'), ('receipts/', receipt, job, '', 'epoch')
  on conflict on constraint key_pkey do update set until = k.until where false;
  select k.job_id, k.request into known from rota.key k where k.scope = 'receipts/' and k.key = receipt and k.until > clock_timestamp();
  if found then
    if known.request <> hash then
      raise exception using errcode = 'unique_violation', message = concat('signal_key ', quote_literal(signal_key),
        ' belongs to another signal for key ', quote_literal(key), ': use another one');
    end if;
    delete from rota.job j where j.id = job;
    return known.job_id;
  end if;

  select k.job_id into former from rota.key k where k.scope = '' and k.key = key and k.until > 'epoch';
  if exists (select from rota.job j where j.id = former union all select from rota.run r where r.job_id = former) then
    verdict := rota.add_signal(former, null, signal, given, own_key, session_user, request);
  end if;
  if verdict = 'ended' then
    insert into rota.former_key select k.job_id, k.scope, k.key, k.request from rota.key k
    where k.scope = '' and k.key = key and exists (select from rota.dead d where d.job_id = former) on conflict do nothing;
    update rota.key k set job_id = job, request = hash, until = clock_timestamp() + interval '604800 s' where k.scope = '' and k.key = key;
    verdict := rota.add_signal(job, null, signal, given, own_key, session_user, request, true);
    -- These keep their place before the new signal. A scheduler decides about those of a job that has not succeeded.
    update rota.signal g set job_id = job, founder = false where g.job_id = former and g.follows and g.taken_by is null and g.key <> own_key
      and exists (select from rota.history h where h.job_id = former and h.outcome = 'succeeded');
  else
    delete from rota.job j where j.id = job;
    job := former;
  end if;
  if verdict not in ('sent', 'duplicate') then
    raise exception using errcode = 'object_not_in_prerequisite_state', message = concat('job ', job, ' has key ', quote_literal(key), ', but ',
      case verdict when 'schedule' then 'is a schedule: use another key' when 'conflict' then 'has another signal with this signal_key: use another one'
        else 'already has 10000 signals, which is the limit: let its handler return from time to time' end);
  end if;
  update rota.key k set job_id = job, request = hash, until = clock_timestamp() + interval '604800 s' where k.scope = 'receipts/' and k.key = receipt;
  return job;
end $$;

grant execute on function rota.add_signal, rota.start_or_signal to public;

-- Roles that may send signals may also pass them on to the next job of their key.
do $$
declare
  given record;
begin
  for given in
    select case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
    from pg_class c, aclexplode(c.relacl) a where a.grantee <> c.relowner and c.oid = 'rota.signal'::regclass and a.privilege_type = 'INSERT'
  loop
    execute 'grant update on rota.signal to ' || given.grantee;
  end loop;
end $$;
