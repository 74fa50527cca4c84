-- Notifies clients that wait for the end of a job. Such a client holds a shared advisory lock for the job
-- (connections/watch_ends.py). For any other job, the trigger only tests that lock, and sends no NOTIFY.
create or replace function rota.tell_end() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
  if tg_table_name <> 'dead' then
    if new.outcome <> 'succeeded' then  -- this may be a user's transaction
      perform rota.notify_at_commit('=' || new.job_id);
      return null;
    end if;
  end if;
  perform pg_notify('rota_' || new.job_id, '');
  return null;
end $$;

revoke execute on function rota.tell_end from public;

create or replace trigger awaited after insert on rota.history for each row
when (case when pg_try_advisory_lock(1919906913, uuid_hash(new.job_id)) then not pg_advisory_unlock(1919906913, uuid_hash(new.job_id)) else true end)
execute function rota.tell_end();

create or replace trigger awaited after insert or update on rota.dead for each row
when (case when pg_try_advisory_lock(1919906913, uuid_hash(new.job_id)) then not pg_advisory_unlock(1919906913, uuid_hash(new.job_id)) else true end)
execute function rota.tell_end();
