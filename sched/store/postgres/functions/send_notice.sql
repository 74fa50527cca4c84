create or replace function rota.send_notice() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp
set standard_conforming_strings = on as $$
declare
  moment constant bigint := floor(extract(epoch from clock_timestamp()));
  named constant text[] := case when starts_with(new.note, '@') then string_to_array(new.note, ' ') end;
  due constant bigint := floor(coalesce(named[2], substring(new.note from '^[0-9]+$'))::numeric);
  wait constant numeric := named[2]::numeric - extract(epoch from clock_timestamp())::numeric;
  query_id constant text := extract(epoch from statement_timestamp()) || ' ';
  kind text := split_part(current_setting('rota.query_kind', true), query_id, 2);
begin
  if coalesce(kind, '') = '' then  -- a query can be long and submit many jobs, so only its first job searches its text
    kind := case when current_query() ~* '\mprepare\M.*\mtransaction\M' then 'prepare'
      when current_query() ~* '\mset\s+constraints\M' then 'constraints' else 'commit' end;
    perform set_config('rota.query_kind', query_id || kind, true);
  end if;
  if kind = 'prepare' or due > moment + 5 then
    return null;  -- a poll finds the job
  elsif kind = 'constraints' and new.delays < 10 then  -- this is no commit yet, unless the same query has one
    perform rota.notify_at_commit(new.note, new.delays + 1);
  elsif starts_with(new.note, '=') then
    perform pg_notify('rota_' || substr(new.note, 2), '');
  elsif due is null or due < moment - 20 then
    perform pg_notify('rota_wake', coalesce(due::text, new.note));
  elsif wait > -1 then  -- claims may pass its time while this commit waits, so the note ends with an earlier time
    if pg_try_advisory_xact_lock(1919906914, hashtext(concat(named[1], wait > 0, named[3], moment))) then  -- as below
      perform pg_notify('rota_wake', concat(named[1], '+ ', case when wait > 0 then trunc(wait, 1) + 0.001 else 0 end, ' ', named[3],
        ' ', moment - 1));
    end if;
  elsif pg_try_advisory_xact_lock(1919906914, (least(due, moment) % 60)::int) then  -- or another commit is just sending the same
    perform pg_notify('rota_wake', least(due, moment)::text);
  end if;
  return null;
end $$;

revoke execute on function rota.send_notice from public;

drop trigger if exists send_notice on rota.notice;  -- Postgres cannot replace a constraint trigger
create constraint trigger send_notice after insert on rota.notice deferrable initially deferred
for each row execute function rota.send_notice();
