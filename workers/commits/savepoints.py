"""Lets a rollback undo what the handler has recorded with `ctx`, as it undoes SQL. The database knows nothing of these calls."""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager

_STATEMENT = re.compile(
    r"""\s*(?:savepoint|(rollback)\s+(?:\w+\s+)?to(?:\s+savepoint)?)\s+["`]?([^\s"`;]+)""", re.IGNORECASE
)


class Savepoints:
    """The savepoints of one block.

    mark: returns a function that undoes all calls of `ctx` from now on.
    watch: gets each statement, too.
    """

    def __init__(self, mark: Callable[[], Callable[[], None]], watch: Callable[[str], None]) -> None:
        self.mark, self._watch = mark, watch
        self._named: dict[str, Callable[[], None]] = {}

    def note(self, sql: str) -> None:
        """Gets each statement that is sent on the block's connection."""
        self._watch(sql)
        if found := _STATEMENT.match(sql):
            if not found[1]:
                self._named[found[2].lower()] = self.mark()
            elif undo := self._named.get(found[2].lower()):
                undo()

    @contextmanager
    def nested(self, *, rolls_back: bool) -> Iterator[None]:
        """Surrounds the body of a savepoint whose statements the driver sends by itself."""
        undo = self.mark()
        try:
            yield
        except BaseException:
            undo()
            raise
        if rolls_back:
            undo()
