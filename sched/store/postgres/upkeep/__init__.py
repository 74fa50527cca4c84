"""Heartbeats, sweeps, events and housekeeping."""
