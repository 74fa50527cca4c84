-- Sends a signal to the job that has a key, and first submits that job if none is alive. Returns the job's id. It has
-- the rules of sched/store/common/start_signals.py, and runs with the rights of its caller.
create or replace function rota.start_or_signal(
  handler text,
  args jsonb,
  key text,
  signal text,
  value jsonb default 'null',
  signal_key text default null,             -- a job key for the signal
  queue text default null,
  tenant text default null,
  after interval default null
) returns uuid language plpgsql set standard_conforming_strings = on as $$
#variable_conflict use_variable
declare
  given constant jsonb := coalesce(value, 'null');
  own_key constant text := coalesce(signal_key, gen_random_uuid()::text);
  receipt constant text := encode(sha256(convert_to(key || chr(10) || own_key, 'UTF8')), 'hex');
  hash constant text := encode(sha256(convert_to(rota.canonical_json(jsonb_build_array(signal, given)), 'UTF8')), 'hex');
  owner constant text := coalesce(tenant, '');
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
  job := rota.submit(handler, args, queue => queue, tenant => tenant, after => after);  -- it checks the request in any case
  select jsonb_build_object('handler', j.handler, 'queue', j.queue, 'tenant', j.tenant, 'args', rota.canonical_json(j.args), 'key', key,
    'policy', j.policy, 'request', hash, 'when', jsonb_strip_nulls(jsonb_build_object('after', extract(epoch from after)::float8)))::text
  into request from rota.job j where j.id = job;

  insert into rota.key as k (scope, key, tenant, job_id, request, until)
  select x.*, job, '', 'epoch' from (values ('', key, '') union values ('', key, owner), ('receipts/', receipt, owner)) x order by 1, 3
  on conflict on constraint key_pkey do update set until = k.until where false;
  select k.job_id, k.request into known from rota.key k where k.scope = 'receipts/' and k.key = receipt and k.tenant = owner
    and k.until > clock_timestamp();
  if found then
    if known.request <> hash then
      raise exception using errcode = 'unique_violation', message = concat('signal_key ', quote_literal(signal_key),
        ' belongs to another signal for key ', quote_literal(key), ': use another one');
    end if;
    delete from rota.job j where j.id = job;
    return known.job_id;
  end if;

  perform rota.check_key_tenant(key, tenant);
  select k.job_id into former from rota.key k where k.scope = '' and k.key = key and k.tenant = owner and k.until > 'epoch';
  if exists (select from rota.job j where j.id = former union all select from rota.run r where r.job_id = former) then
    verdict := rota.store_signal(former, null, signal, given, own_key, session_user, request);
  end if;
  if verdict = 'ended' then
    insert into rota.former_key select k.job_id, k.scope, k.key, k.request, k.tenant from rota.key k
    where k.scope = '' and k.key = key and k.tenant = owner and exists (select from rota.dead d where d.job_id = former) on conflict do nothing;
    if tenant is not null then
      update rota.key k set until = 'epoch' where k.scope = '' and k.key = key and k.tenant = owner;
      perform rota.guard_key('', key, tenant);
    end if;
    update rota.key k set job_id = job, request = hash, until = clock_timestamp() + interval '604800 s'
    where k.scope = '' and k.key = key and k.tenant = owner;
    verdict := rota.store_signal(job, null, signal, given, own_key, session_user, request, true);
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
  update rota.key k set job_id = job, request = hash, until = clock_timestamp() + interval '604800 s'
  where k.scope = 'receipts/' and k.key = receipt and k.tenant = owner;
  return job;
end $$;

grant execute on function rota.start_or_signal to public;
