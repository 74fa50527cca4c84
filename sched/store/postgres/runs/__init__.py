"""Statements that claim, begin, end and redrive runs."""
