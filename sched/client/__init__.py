"""The clients, with which programs submit, inspect and change jobs.

Each request is written once, as a `Plan` that both `Client` and `AsyncClient` can run (`plans.py`).
"""
