"""Gives asyncio tasks their outcomes, timeouts and locks in the stored order. Start at `step_order.py`."""
