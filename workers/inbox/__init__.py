"""The messages that a worker holds, and the order in which their runs begin."""
