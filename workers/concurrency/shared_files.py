"""Temporary files that the processes of a worker share."""

import os
import tempfile
from contextlib import suppress


def new_file() -> int:
    """Opens a temporary file. If possible it is in memory, because a container may have no writable folder."""
    if hasattr(os, "memfd_create"):  # some builds of Python lack it on Linux, too, such as conda-forge's
        with suppress(OSError):
            return os.memfd_create("rota")
    with tempfile.TemporaryFile() as file:
        return os.dup(file.fileno())
