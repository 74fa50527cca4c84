-- Schedules that have to succeed within a time.

create table rota.expected (                -- schedules whose policy has an `expect`
  job_id uuid primary key,
  expect double precision not null,         -- the longest time without a successful run, in seconds
  since timestamptz not null,               -- there was no success after this time
  overdue_at timestamptz                    -- null if it is not overdue
) with (fillfactor = 50);
create index job_expect on rota.job (id) where policy ? 'expect';
