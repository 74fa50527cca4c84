-- NOTIFY holds one lock of the server until the commit is durable, and forbids PREPARE TRANSACTION. So statements that may run in a
-- user's transaction call notify_at_commit, and a deferred trigger decides at the commit (docs/decisions/0018).
create unlogged table rota.notice (         -- always empty: its rows only start the trigger
  note text not null,                       -- a notification for the schedulers. A number is the second in which a job is due
  delays integer not null                   -- how often SET CONSTRAINTS has fired the trigger too early
) with (autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 0, vacuum_truncate = false);

create function rota.send_notice() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  moment constant bigint := floor(extract(epoch from clock_timestamp()));
  due constant bigint := substring(new.note from '^[0-9]+$');
begin
  if current_query() ~* '\mprepare\M.*\mtransaction\M' or due > moment + 5 then
    return null;  -- a poll finds the job
  elsif current_query() ~* '\mset\s+constraints\M' and new.delays < 10 then  -- this is no commit yet, unless the same query has one
    perform rota.notify_at_commit(new.note, new.delays + 1);
  elsif due is null or due < moment - 20 then
    perform pg_notify('rota_wake', new.note);
  elsif pg_try_advisory_xact_lock(1919906914, (least(due, moment) % 60)::int) then  -- or another commit is just sending the same
    perform pg_notify('rota_wake', least(due, moment)::text);
  end if;
  return null;
end $$;

revoke execute on function rota.send_notice from public;

create constraint trigger send_notice after insert on rota.notice deferrable initially deferred
for each row execute function rota.send_notice();

-- Under SERIALIZABLE, a sequential scan would conflict with every other call.
create function rota.notify_at_commit(note text, delays integer default 0) returns void language plpgsql strict security definer
set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_tidscan = on as $$
declare
  place tid;
begin
  set constraints rota.send_notice deferred;
  insert into rota.notice values (note, delays) returning ctid into place;
  delete from rota.notice where ctid = place;
end $$;

grant execute on function rota.notify_at_commit to public;

do $$
begin
  execute replace(pg_get_functiondef('rota.submit'::regproc), 'pg_notify(''rota_wake'', ', 'rota.notify_at_commit(');
end $$;
