"""What Python and its libraries need so that runs stay apart: event loops, threads, forks and scopes."""
