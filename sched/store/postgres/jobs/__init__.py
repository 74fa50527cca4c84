"""Statements that store, find, change and erase jobs."""
