-- Two duties are left. Sweeps find the runs of ended members without a mark on the member.

drop function if exists rota.look_at_all() cascade;
alter table rota.member drop column settled;

delete from rota.duty where name not in ('recovery', 'retention');
alter table rota.duty drop column due_at, drop column holder, drop column full_at, drop column horizon;

-- Sweeps find runs that are too late among the live ones.
drop index rota.run_expires;
