-- Replaces the overlap policies `buffer_one` and `buffer_all`, and drops the checks against releases before 0.6.

-- The second condition lets Postgres find the schedules through its partial indexes.
update rota.job set schedule = schedule || case schedule ->> 'overlap' when 'buffer_one' then '{"overlap": "wait"}'::jsonb
  else '{"overlap": "wait", "misfire": "run_all", "catchup_limit": 1000}' end
where schedule ->> 'overlap' in ('buffer_one', 'buffer_all') and (schedule is not null and not paused and not held or held or paused);

-- These have refused the members and clients of 0.5 and earlier.
alter table rota.member drop constraint upgrade_this_member;
alter table rota.key drop constraint upgrade_this_client;
alter table rota.run drop constraint upgrade_this_client;
drop function if exists rota.check_redrive(), rota.check_children(), rota.check_order(), rota.keep_runner() cascade;
