"""A project that names no store, so Rota uses its database. TILL_DATABASE is a URL of Postgres, or the path of an SQLite file."""

import json
import os

from psycopg.conninfo import conninfo_to_dict

where = os.environ["TILL_DATABASE"]
if where.startswith("postgres"):
    given = conninfo_to_dict(where)
    database = {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": given.pop("dbname"),
        "OPTIONS": {**given, "options": "-c search_path=public"},
    }
else:
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": where, "OPTIONS": {"transaction_mode": "IMMEDIATE"}}
DATABASES = {
    "default": database,
    "other": {"ENGINE": "django.db.backends.sqlite3", "NAME": os.environ["TILL_OTHER"], "TEST": {"DEPENDENCIES": []}},
}
INSTALLED_APPS = ["rota.contrib.django", "django_tasks", "django_till"]
ROTA = {"APP": "django_till.app:app", **json.loads(os.environ.get("TILL_ROTA", "{}"))}
BACKEND = "rota.contrib.django.backend.RotaBackend"
TASKS = {
    "default": {"BACKEND": BACKEND, "QUEUES": ["default", "slow"]},
    "patient": {"BACKEND": BACKEND, "OPTIONS": json.loads(os.environ.get("TILL_OPTIONS", '{"ATTEMPTS": 3}'))},
}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
