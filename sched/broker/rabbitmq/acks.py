"""Computes the fewest acknowledgements for settled deliveries. Pure."""

Ack = tuple[int, bool]
"""A delivery tag, and whether it also acknowledges all lower tags (`multiple`)."""


class AckWindow:
    """Tracks the unacknowledged deliveries of one channel.

    Tags rise in the order of delivery, across all queues of the channel. `flush` returns one multiple ack for all
    settled deliveries below the lowest unsettled one, and a single ack for each other settled delivery. So a long run
    does not delay the acks of the short runs after it.

    Unknown tags and tags that were already settled are ignored, because the broker would close the channel for them.
    """

    __slots__ = ("_open", "_settled")

    def __init__(self) -> None:
        self._open: dict[int, str] = {}  # the queue of each tag, in order
        self._settled: list[int] = []

    def __len__(self) -> int:
        """The number of deliveries that the broker still counts as unacknowledged: those that are open or not flushed yet."""
        return len(self._open) + len(self._settled)

    def delivered(self, tag: int, queue: str = "") -> None:
        """Adds a delivery. Its tag has to be higher than all tags before."""
        self._open[tag] = queue

    def has(self, queue: str) -> bool:
        """Whether a delivery from a queue is open."""
        return queue in self._open.values()

    def settle(self, tag: int) -> bool:
        """Settles a delivery, which the next flush acknowledges. Returns False if it is not open."""
        if not self.drop(tag):
            return False
        self._settled.append(tag)
        return True

    def drop(self, tag: int) -> bool:
        """Removes a delivery that the caller nacks or rejects. Returns False if it is not open."""
        return self._open.pop(tag, None) is not None

    def flush(self) -> list[Ack]:
        """Returns the acks for the deliveries that were settled since the last flush. Send them in this order."""
        settled, self._settled = sorted(self._settled), []
        lowest = next(iter(self._open), None)
        below = len(settled) if lowest is None else sum(tag < lowest for tag in settled)
        acks: list[Ack] = [(settled[below - 1], below > 1)] if below else []
        return acks + [(tag, False) for tag in settled[below:]]
