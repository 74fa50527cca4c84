"""Connections to Postgres: Rota's own, those of handlers, and those that callers lend."""
