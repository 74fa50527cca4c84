"""SQL for the runs that keep the next tick of a schedule with an `overlap` policy from starting."""

NO_OWN_RUN = "not exists (select from rota.run r where r.job_id = j.id and r.backfill is null)"
"""SQL that is true if schedule `j` has no live runs except backfilled ones."""
