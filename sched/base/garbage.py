"""Pauses the garbage collector while Rota imports modules."""

from __future__ import annotations

import gc
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator


@contextmanager
def uncollected() -> Iterator[None]:
    """Disables the garbage collector for a block that imports modules.

    An import creates enough objects to trigger a full collection. In a forked process, a full collection touches, and
    thus copies, all memory shared with the parent. That takes longer than the import itself.
    """
    enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if enabled:
            gc.enable()
