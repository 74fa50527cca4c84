-- A client that waits for a job holds a shared advisory lock for it (connections/watch_ends.py). The end of any other job only tests that lock.
create function rota.tell_end() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
  perform pg_notify('rota_' || new.job_id, '');
  return null;
end $$;

revoke execute on function rota.tell_end from public;

create trigger awaited after insert or update on rota.history for each row
when (case when pg_try_advisory_lock(1919906913, uuid_hash(new.job_id)) then not pg_advisory_unlock(1919906913, uuid_hash(new.job_id)) else true end)
execute function rota.tell_end();
create trigger awaited after insert or update on rota.dead for each row
when (case when pg_try_advisory_lock(1919906913, uuid_hash(new.job_id)) then not pg_advisory_unlock(1919906913, uuid_hash(new.job_id)) else true end)
execute function rota.tell_end();
