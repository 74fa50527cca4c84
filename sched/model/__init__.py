"""Jobs, runs, and the rules for changing them. Pure.

A *tick* is one of the times for which a job is scheduled.
"""
