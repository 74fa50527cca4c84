"""Computes the ticks of schedules, and decides which missed ticks run.

A *tick* is one of the times for which a job is scheduled. A job's *cursor* is its next tick, as the store keeps it.

Pure: instants are arguments, and no code reads a clock.
"""
