"""SQL for the runs that keep the next tick of a schedule with an `overlap` policy from starting."""

GOES_NEXT = "(r.ready_at is null and r.waits_for is null or r.begun_at is not null or r.promoted_at is not null)"
"""SQL that is true if backfilled run `r` goes before the next tick of its schedule (`planning.Beside`)."""

NO_OWN_RUN = f"not exists (select from rota.run r where r.job_id = j.id and (r.backfill is null or {GOES_NEXT}))"
"""SQL that is true if schedule `j` has no live runs, except backfilled ones that do not go next."""
