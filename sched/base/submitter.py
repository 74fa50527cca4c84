"""The way of `call.submit()`. `import rota` sets it, so that the packages below the client need not know the client."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable

load: Callable[[], Any]
"""Returns an object with `submit` and `asubmit`, which take a call, its time, a connection and the options."""
