"""A Celery project that bills customers."""
