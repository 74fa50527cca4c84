"""An attempt of a run: its state, what it hands over, and how it ends."""
