"""Names the capabilities that a store lacks, because skipped tests are easy to overlook."""

from __future__ import annotations

import warnings
from typing import TYPE_CHECKING

import pytest
from rota.sched.store.optional import KeptSteps, Mailboxes, OrderKeys, lacks

if TYPE_CHECKING:
    from rota.sched.store.conformance.testbed import House


def _require(house: House, capability: type) -> None:
    if lacks(house.store, capability):
        pytest.skip(f"the store lacks {capability.__name__}")


@pytest.mark.filterwarnings("always:the store lacks:UserWarning")  # so that `-W error` fails no older testbed
@pytest.mark.parametrize("capability", [OrderKeys, KeptSteps, Mailboxes], ids=lambda each: each.__name__)
def test_the_store_has_a_capability_or_leaves_it_out_on_purpose(house: House, capability: type) -> None:
    """A testbed without `leaves_out` may be older than this test, so it only gets a warning."""
    name, left_out = capability.__name__, getattr(house.bed, "leaves_out", None)
    if not lacks(house.store, capability) or capability in (left_out or ()):
        return
    message = (
        f"the store lacks {name}, so the suite skips its tests: "
        f"implement rota.sched.store.optional.{name}, or add that class to `leaves_out` of your testbed"
    )
    if left_out is not None:
        pytest.fail(message)
    warnings.warn(message, stacklevel=1)
