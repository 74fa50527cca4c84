"""A worker's unacknowledged messages, and the order in which their runs begin."""
