-- Marks of stored ticks that must be recomputed after a change of zone rules, or after the clock was set back.

alter table rota.job
  add column zone_data text collate "C",  -- the IANA release that computed scheduled_for, and the UTC offset at that time
  add column ahead timestamptz[];         -- ticks from the first time up to the second ran while the clock was ahead

create index job_zone_data on rota.job (coalesce(zone_data, '')) where schedule ? 'cron' and schedule ? 'tz';

insert into rota.duty (name) values ('clock');
