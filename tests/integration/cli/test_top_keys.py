"""`rota top`: what keys do, on a real store."""

import pytest
from rota import Client, every
from rota.cli.top.top import Top
from rota.sched.model.job import Call


@pytest.mark.tier("long")
def test_keys_open_filter_pause_and_redrive(fleet):
    with Client.open(fleet.store) as client:
        client.submit(Call("noop", {}, "demo"), every("1h"), name="hourly")
        client.submit(Call("noop", {}, "demo"), every("1d"), name="daily")
        client.submit(Call("fail", {"times": 9}, "demo"), retry={"attempts": 1})
        fleet.until("the dead run", lambda: fleet.value("select count(*) from rota.dead"))
        top = Top(client, fleet.store, {})

        def screen(*keys: str) -> str:
            for key in keys:
                assert top.press(key)
            top.refresh()
            lines = [line.plain for line in top.lines(80, 23)]
            assert len(lines) <= 23
            return "\n".join(lines)

        status = screen()
        assert "jobs    scheduled 2" in status
        assert "1 to 6 change the view" in status
        assert all(name in screen("2") for name in ("hourly", "daily"))
        found = screen("/", *"hour", "enter")
        assert ("hourly" in found, "daily" in found) == (True, False)
        assert "Press y to run: rota pause hourly" in screen("p")
        assert "nothing was changed" in screen("n")
        assert "hourly: paused" in screen("p", "y")
        assert fleet.value("select paused from rota.job where name = 'hourly'")
        assert "Press y to run: rota resume hourly" in screen("p")
        opened = screen("n", "enter")
        assert "Paused." in opened
        assert "-> rota resume hourly" in " ".join(opened.split())
        assert "its only attempt failed with RuntimeE" in screen("4")
        assert "1 run redriven" in screen("r", "y")
        assert "demo" in screen("5", "down", "up")
        assert not top.press("q")
