"""The clients, with which programs submit, inspect and change jobs.

A *plan* is a generator that yields the transactions and pauses of one request, for either client to run (`plans.py`).
A *tick* is a time for which a job is scheduled.
"""
