"""The screens from which operators create and change things."""

from typing import Any

SCREENS: dict[str, Any] = {}
"""The screens by their paths."""
