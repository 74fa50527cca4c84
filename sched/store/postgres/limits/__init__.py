"""Statements that store limits, and start the runs that limits hold."""
