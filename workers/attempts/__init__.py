"""An attempt, which is one call of a handler: its state, its pending writes, and how it ends."""
