"""A worker with several processes: their parent, their metrics, and when one is replaced."""
