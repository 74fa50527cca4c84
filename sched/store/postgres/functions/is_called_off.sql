-- Whether a job was replaced, or cancelled during an attempt. Such a job never blocks its line. This waits for no lock.
create or replace function rota.is_called_off(job uuid) returns boolean language plpgsql stable set enable_seqscan = off as $$
begin
  return exists (select from rota.replaced_job where job_id = job) or exists (select from rota.cancelled_run where job_id = job);
end $$;

grant execute on function rota.is_called_off to public;
