-- A company's own calendars, and the indexes that find the schedules to recompute.

create table rota.calendar (                -- the calendars that schedules can name, besides the codes of the package `holidays`
  name text primary key,
  definition text not null                  -- JSON: its base, its closed and open days, and its weekend
);

do $$
declare
  given record;
begin
  for given in
    select a.privilege_type, case a.grantee when 0 then 'public' else a.grantee::regrole::text end as grantee
    from pg_class c, aclexplode(c.relacl) a where c.oid = 'rota.pause'::regclass and a.grantee <> c.relowner
  loop
    execute 'grant ' || given.privilege_type || ' on rota.calendar to ' || given.grantee;
  end loop;
end $$;

create index if not exists job_calendar on rota.job ((schedule ->> 'calendar'), id) where schedule ? 'calendar';

-- Days, months and recurrence rules follow a local clock, as cron expressions do.
drop index rota.job_zone_data;
create index job_zone_data on rota.job (coalesce(zone_data, '')) where schedule ? 'tz';
