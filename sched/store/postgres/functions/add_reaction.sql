-- Stores the job for that handler. Of the run's `its_policy`, the job inherits the meta and the trace, and the priority
-- unless its handler has one.
create or replace function rota.add_reaction(job uuid, target jsonb, facts jsonb, its_policy jsonb, own_policy jsonb, its_order text) returns void
language plpgsql as $$
declare
  moment constant timestamptz := clock_timestamp();
  priority constant jsonb := coalesce(target -> 'priority', its_policy -> 'priority');
  of_handler constant jsonb := jsonb_build_object(
    'priority', case when priority::text ~ '^[1-9]$' then priority end, 'deadline', target -> 'deadline');
begin
  insert into rota.job (id, part, queue, handler, tenant, next_run_at, scheduled_for, created_at, args, policy, json_order)
  values (job, get_byte(uuid_send(job), 15) & 63, target ->> 'queue', target ->> 'handler', facts ->> 'tenant', moment, moment, moment,
    jsonb_build_object(target ->> 'parameter', facts),
    jsonb_strip_nulls(of_handler || own_policy) || coalesce((select jsonb_object_agg(e.key, e.value) from jsonb_each(its_policy) e where e.key in ('meta', 'trace')), '{}'),
    its_order);
end $$;

revoke execute on function rota.add_reaction from public;
