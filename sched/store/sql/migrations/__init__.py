"""The migrations of the SQL store, which `sched/store/sql/migrate.py` runs with Alembic."""
