"""Computes the ticks of schedules, and decides which missed ticks run.

The store keeps the next tick of each job as its `cursor`.

Pure: instants are arguments, and no code reads a clock.
"""
