"""Keeps runs apart within one Python process: their event loop, threads, forks and Sentry scopes."""
