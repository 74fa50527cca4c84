"""Statements for the workers of other frameworks, such as Celery."""
