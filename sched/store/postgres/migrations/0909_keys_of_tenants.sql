-- Moves job keys and names to the tenant of their job. Clients before 0.8 name the former primary keys, so their submits now fail.

alter table rota.key add column tenant text not null default '', alter column job_id drop not null, drop constraint key_pkey;
alter table rota.key_runner add column tenant text not null default '',
  drop constraint key_runner_pkey, add primary key (scope, key, tenant);
alter table rota.former_key add column tenant text not null default '';
alter table rota.former_name add column tenant text not null default '',
  drop constraint former_name_pkey, add primary key (name, tenant);
alter table rota.applied_schedule add column tenant text not null default '',
  drop constraint applied_schedule_pkey, add primary key (name, tenant);
alter table rota.key add primary key (scope, key, tenant);

drop index rota.job_name;
create unique index job_name on rota.job (name, coalesce(tenant, '')) where name is not null;

create table rota.tenant_of_job as
select id as job_id, tenant from rota.job where tenant <> ''
union select job_id, tenant from rota.run where tenant <> ''
union select job_id, tenant from rota.dead where tenant <> ''
union select job_id, tenant from rota.history where tenant <> '';
analyze rota.tenant_of_job;

-- The receipts of a run stay as they are, because their scope names the run. The row of each other key becomes its guard.
insert into rota.key (scope, key, tenant, job_id, request, until)
select k.scope, k.key, j.tenant, k.job_id, k.request, k.until from rota.key k join rota.tenant_of_job j using (job_id)
where k.scope !~ '^run [0-9a-f-]{36}@';
update rota.key k set job_id = null, request = '' from rota.tenant_of_job j
where j.job_id = k.job_id and k.tenant = '' and k.scope !~ '^run [0-9a-f-]{36}@';

update rota.key_runner k set tenant = j.tenant from rota.tenant_of_job j where j.job_id = k.job_id;
update rota.former_key k set tenant = j.tenant from rota.tenant_of_job j where j.job_id = k.job_id;
update rota.former_name k set tenant = j.tenant from rota.tenant_of_job j where j.job_id = k.job_id;

-- Only the memory of an upsert moves. Those of declared schedules belong to their app.
with moved as (
  insert into rota.applied_schedule (name, tenant, memories)
  select a.name, j.tenant, jsonb_build_object('', a.memories -> '')
  from rota.applied_schedule a join rota.tenant_of_job j on j.job_id::text = a.memories -> '' ->> 'job'
  returning name)
update rota.applied_schedule a set memories = memories - '' from moved where a.name = moved.name;
delete from rota.applied_schedule where memories = '{}';

drop table rota.tenant_of_job;
