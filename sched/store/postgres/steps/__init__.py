"""Statements for what a run stores before it ends: steps, signals and streams."""
