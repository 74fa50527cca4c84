"""Statements that fire and backfill schedules, and store their calendars and declarations."""
