"""Jobs as 0.7.0 has stored them, and what the migrations make of them."""

NOW, BEHIND, NEEDS = (f"{day}T00:00:00.000000Z" for day in ("2026-01-01", "9999-12-29", "9999-12-30"))

OLD_JOBS = [  # next_run_at, needs, order_key, held; and then waits_for, next_run_at
    ((NOW, None, None, False), (None, NOW)),
    ((NOW, None, "k", False), (None, NOW)),
    ((NOW, None, None, True), ("limit", NOW)),
    ((BEHIND, None, "k", False), ("turn", None)),
    ((NEEDS, "success", None, False), ("jobs", None)),
    ((NEEDS, "end", "k", False), ("jobs", None)),
    ((BEHIND, None, None, False), (None, BEHIND)),
    ((NEEDS, None, None, False), (None, NEEDS)),
]
