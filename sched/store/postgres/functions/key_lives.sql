-- Whether a job key still holds after its `until`, because its job is scheduled, live or dead, or has ended in the last
-- 7 days. A key that has been freed expires at 'epoch'. This is a function, so that only a submit that meets an expired key opens
-- these tables.
create or replace function rota.key_lives(job uuid, expiry timestamptz) returns boolean language plpgsql stable as $$
declare
  since constant timestamptz := clock_timestamp() - interval '604800 s';
begin
  return expiry > 'epoch' and (exists (select from rota.job j where j.id = job)
    or exists (select from rota.run r where r.job_id = job) or exists (select from rota.dead d where d.job_id = job)
    or exists (select from rota.history h where h.job_id = job and h.ended_at >= since));
end $$;

grant execute on function rota.key_lives to public;
