"""Connections stay open, so that only Rota's hook notices a broken one."""

import os

from psycopg.conninfo import conninfo_to_dict

given = conninfo_to_dict(os.environ["SHOP_DATABASE"])
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": given.pop("dbname"),
        "OPTIONS": {**given, "options": "-c search_path=public"},
        "CONN_MAX_AGE": None,
        "CONN_HEALTH_CHECKS": True,
    },
    "other": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"},
}
INSTALLED_APPS = ["rota.contrib.django", "django_shop"]
USE_TZ = False  # Rota does not depend on how Django reads times
ROTA = {
    "STORE": os.environ["ROTA_STORE"],
    "BROKER": os.environ["ROTA_BROKER"],
    "APP": "django_shop.jobs:app",
    "CONCURRENCY": 1,
}
if "SHOP_LOG" in os.environ:
    LOGGING = {
        "version": 1,
        "handlers": {"file": {"class": "logging.FileHandler", "filename": os.environ["SHOP_LOG"]}},
        "root": {"handlers": ["file"], "level": "INFO"},
    }
