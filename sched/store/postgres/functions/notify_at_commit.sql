-- Under SERIALIZABLE, a sequential scan would conflict with every other call.
create or replace function rota.notify_at_commit(note text, delays integer default 0) returns void language plpgsql strict security definer
set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_tidscan = on as $$
declare
  place tid;
begin
  set constraints rota.send_notice deferred;
  insert into rota.notice values (note, delays) returning ctid into place;
  delete from rota.notice where ctid = place;
end $$;

grant execute on function rota.notify_at_commit to public;
