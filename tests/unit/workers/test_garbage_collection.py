"""The garbage collector's threshold rises only under a backlog of short runs."""

import gc

import pytest
from rota.workers.concurrency.garbage import FEW, OBJECTS, Threshold


@pytest.mark.parametrize(("own", "raised"), [(900, 900 + OBJECTS * FEW), (0, 0)])
def test_the_threshold_of_the_app_returns_after_a_backlog(own, raised):
    before, threshold, seen = gc.get_threshold(), Threshold(), []
    try:
        gc.set_threshold(own)
        for runs in (FEW - 1, FEW, FEW, 0):
            threshold.follow(runs)
            seen.append(gc.get_threshold()[0])
    finally:
        gc.set_threshold(*before)
    assert seen == [own, raised, raised, own]
