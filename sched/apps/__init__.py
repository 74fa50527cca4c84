"""Apps: they collect handlers, hooks and schedules, and give them a client."""
