"""Statements for lists, the status and checks."""
