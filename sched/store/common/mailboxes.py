"""The rules that all stores share for mailboxes: temporary queues for another framework's commands, replies and events.

A mailbox and its bindings to exchanges exist until its lease runs out. Bindings and messages belong to one lease, which
has a random id. A mailbox that is created again gets a new lease. So it never inherits a message, and posting a message
needs no lock on a mailbox. Housekeeping deletes the rows of former leases.
"""

import re
from collections.abc import Callable, Iterable
from itertools import chain

from rota.sched.base.errors import UsageError
lazy from rota.sched.store.features import Binding

LONGEST = 255
_NO_TEXT = re.compile("[\0\ud800-\udfff]")


def check_names(*names: str, bindings: Iterable[Binding] = ()) -> None:
    """Raises UsageError for a mailbox, exchange or key that a store cannot keep."""
    for name in chain(names, *bindings):
        if len(name) > LONGEST or _NO_TEXT.search(name):
            raise UsageError(
                f"{name[:300]!r} cannot name a mailbox, exchange or routing key: use at most {LONGEST} characters of Unicode, without NUL"
            )


def fitting(bindings: Iterable[tuple[str, str]], fits: Callable[[str], bool] | str) -> list[str]:
    """The leases of the mailboxes that get a message, each once.

    `bindings` has pairs of a lease and a routing key. `fits` is the routing key to match, or a test for it.
    """
    return sorted({lease for lease, key in bindings if (key == fits if isinstance(fits, str) else fits(key))})
