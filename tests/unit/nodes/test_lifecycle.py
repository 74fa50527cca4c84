import asyncio
import contextlib
import signal

import pytest
from rota.sched.node import lifecycle
from rota.sched.node.lifecycle import STOP_SIGNALS, set_within, stop_on_signals

from tests.waiting import until_async


async def test_set_within_returns_whether_the_event_was_set_in_time():
    event = asyncio.Event()
    assert not await set_within(event, 0.01)
    event.set()
    assert await set_within(event, 0.01)


async def test_a_cancel_that_coincides_with_the_event_is_not_swallowed():
    """Otherwise, a worker that is stopped just as a delivery arrives would run until it is killed."""
    event = asyncio.Event()
    waiting = asyncio.create_task(set_within(event, 60))
    await asyncio.sleep(0)
    event.set()
    waiting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await waiting


@pytest.mark.parametrize(("echo", "kills"), [(3600.0, False), (0.0, True)])
async def test_a_second_sigterm_kills_only_after_the_time_of_an_echo(echo, kills):
    before = {number: signal.getsignal(number) for number in STOP_SIGNALS}
    try:
        stop = stop_on_signals(echo)
        signal.raise_signal(signal.SIGTERM)
        await stop.wait()
        assert await until_async(lambda: (signal.getsignal(signal.SIGTERM) is signal.SIG_DFL) == kills)
    finally:
        for number, handler in before.items():
            asyncio.get_running_loop().remove_signal_handler(number)
            signal.signal(number, handler)


async def test_a_part_that_swallows_its_cancel_is_cancelled_again(monkeypatch):
    """Otherwise a node that has lost its id would never join again."""

    async def deaf():
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        heard.append("once")
        await asyncio.Event().wait()

    heard = []
    monkeypatch.setattr(lifecycle, "CANCEL_AGAIN_SECONDS", 0.01)
    await lifecycle.until_first(deaf(), asyncio.sleep(0))
    assert heard == ["once"]
