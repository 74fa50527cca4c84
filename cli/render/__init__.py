"""Formats what commands print."""
