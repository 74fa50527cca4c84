create or replace function rota.add_job_end() returns trigger language plpgsql security definer
set search_path = pg_catalog, pg_temp set enable_seqscan = off as $$
begin
  insert into rota.job_end (job_id) select job_id from rota.recipient where job_id = new.job_id limit 1;
  return null;
end $$;

revoke execute on function rota.add_job_end from public;

create or replace trigger notify after insert on rota.history for each row when (new.submitter <> '') execute function rota.add_job_end();

create or replace trigger notify after insert or update of fence on rota.dead for each row
when (new.submitter <> '') execute function rota.add_job_end();
