"""Handlers, their arguments and results, and the context that a handler receives."""
