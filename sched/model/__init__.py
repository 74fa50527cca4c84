"""Jobs, runs, and the rules for changing them. Pure."""
