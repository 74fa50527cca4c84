"""What people and programs look up: lists, the status and checks."""
