"""SQLite for development, and Postgres if DATABASE_URL is set. Rota keeps its tables in the same database."""

import os
from pathlib import Path
from urllib.parse import unquote, urlsplit

FOLDER = Path(__file__).resolve().parent.parent

if url := os.environ.get("DATABASE_URL"):
    parts = urlsplit(url)
    database = {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": parts.path.removeprefix("/"),
        "HOST": parts.hostname,
        "PORT": parts.port,
        "USER": parts.username,
        "PASSWORD": unquote(parts.password or ""),
    }
else:
    database = {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": FOLDER / "bank.db",
        "OPTIONS": {"transaction_mode": "IMMEDIATE"},
    }
DATABASES = {"default": database}

INSTALLED_APPS = ["rota.contrib.django", "django_tasks", "accounts", "statements"]
ROTA = {"APP": "bank.jobs:app"}
TASKS = {"default": {"BACKEND": "rota.contrib.django.backend.RotaBackend"}}

ROOT_URLCONF = "bank.urls"
ALLOWED_HOSTS = ["127.0.0.1", "localhost"]
SECRET_KEY = "only for this example"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
EMAIL_BACKEND = "django.core.mail.backends.console.EmailBackend"
