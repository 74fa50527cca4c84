"""The locks that the processes of one worker share. The kernel releases those of a process that ends, however it ends."""

import fcntl
from dataclasses import dataclass
from enum import IntEnum
from multiprocessing.connection import Connection

from rota.workers.concurrency.shared_files import new_file


class Lock(IntEnum):
    """Each lock is a byte of a file.

    SUSPECT: taken by the process that runs a suspect, or is about to, so that the worker runs only one at a time
        (`suspects.py`).
    PAUSE: taken by that process while no other run may begin.
    BUSY: shared by each process that may begin runs, or still has runs that must end before the suspect starts. The
        suspect's process waits until it can take this lock for itself.
    """

    SUSPECT = 0
    PAUSE = 1
    BUSY = 2


@dataclass(frozen=True)
class Locks:
    """The locks of one worker. No method blocks. Without a file, this is the only process, and it gets every lock.

    file: the file whose bytes are locked. It is a Connection only so that multiprocessing can pass it to a new process.
    """

    file: Connection | None = None

    @classmethod
    def for_children(cls) -> Locks:
        return cls(Connection(new_file()))

    @property
    def shared(self) -> bool:
        """Whether there can be other processes."""
        return self.file is not None

    def take(self, lock: Lock) -> bool:
        """Returns whether this process now has the lock to itself."""
        return self._set(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)

    def share(self, lock: Lock) -> bool:
        """Returns whether this process now shares the lock, so that no other can take it."""
        return self._set(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)

    def release(self, lock: Lock) -> None:
        self._set(lock, fcntl.LOCK_UN)

    def _set(self, lock: Lock, how: int) -> bool:
        if self.file is not None:
            try:
                fcntl.lockf(self.file.fileno(), how, 1, lock)
            except BlockingIOError, PermissionError:
                return False
        return True
