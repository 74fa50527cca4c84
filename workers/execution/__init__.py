"""Calls handlers: in threads, in the event loop, or in processes of their own."""
