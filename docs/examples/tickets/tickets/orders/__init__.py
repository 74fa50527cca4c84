"""Reservations and their payment."""
