-- Moves `app`, `needs`, `after` and `dead` from `policy` to columns of their own. It needs a stop.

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
