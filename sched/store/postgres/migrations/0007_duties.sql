-- Data that keeps standing duties from reading all of `run`: which ended members are settled, and where the first live run may be.

-- True for an ended member that has no runs left. Members that ended before this version are checked once more.
alter table rota.member add column settled boolean not null default false;

alter table rota.duty
  add column full_at timestamptz not null default to_timestamp(0),  -- after this time, the next round reads everything
  add column low timestamptz,        -- no live run was claimed earlier
  add column looked_at timestamptz,  -- how far the next low may move, once
  add column horizon xid8;           -- all transactions before this one have ended

-- By claim time, which begin, retry and end do not change, so their updates stay heap-only.
create index run_claimed on rota.run (claimed_at);

-- With free space in a page, the new version of a row needs no new index entries.
alter table rota.run set (fillfactor = 50);
