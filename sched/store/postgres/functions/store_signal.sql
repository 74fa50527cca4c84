-- Stores a signal, and returns a `Verdict` of sched/model/steps.py. One statement reads all tables, because a job moves
-- between them.
create or replace function rota.store_signal(job uuid, tick timestamptz, name text, given jsonb, own_key text, sender text,
  its_start text default null, is_founder boolean default false, its_order text default null) returns text language plpgsql as $$
declare
  verdict text;
  earlier integer;
begin
  loop
    select case
      when g.key is not null then
        case when (g.signal_name, g.value) = (store_signal.name, given) and coalesce(g.scheduled_for = tick, true) then 'duplicate' else 'conflict' end
      when tick is null and (j.schedule is not null or r.n > 1) then 'schedule'
      when r.n = 0 and (tick is not null or j.id is null) then
        case when exists (select from rota.history h where h.job_id = job and coalesce(h.scheduled_for = tick, true)) then 'ended' else 'unknown' end end
    into verdict
    from (select count(*) as n from (
      select from rota.run where job_id = job and coalesce(scheduled_for = tick, true)
      union all select from rota.dead where job_id = job and coalesce(scheduled_for = tick, true)) x) r
    left join rota.job j on j.id = job
    left join rota.signal g on g.job_id = job and g.key = own_key;
    if verdict is not null then
      return verdict;
    end if;
    -- See RECOUNT in sched/model/steps.py.
    select o.number into earlier from rota.signal o where o.job_id = job and o.number is not null order by o.sent_at desc, o.number desc limit 1;
    if earlier is null or earlier % 1000 = 0 then
      select count(*) into earlier from rota.signal o where o.job_id = job;
    end if;
    if earlier >= 10000 then
      return 'full';
    end if;
    insert into rota.signal (job_id, key, scheduled_for, signal_name, value, sent_by, start, follows, founder, json_order, number)
    values (job, own_key, tick, store_signal.name, given, sender, its_start, its_start is not null, is_founder, its_order, earlier + 1)
    on conflict do nothing;
    if found then
      return 'sent';
    end if;
  end loop;
end $$;

grant execute on function rota.store_signal to public;
