"""`rota top` in a terminal, while the store and the broker crash and restart."""

from __future__ import annotations

import re
from contextlib import closing

import pytest

from tests.conftest import migrate_with_roles
from tests.integration.conftest import fleet_on
from tests.integration.terminal import Terminal

FRAME = b"\x1b[H"
"""rich moves the cursor to the top left before it redraws the screen."""


class Top(Terminal):
    """Reads the screen of `rota top`."""

    @property
    def screen(self) -> str:
        """The last complete frame."""
        frames = self.drawn.split(FRAME)
        return frames[-2].decode(errors="replace") if len(frames) > 2 else ""

    @property
    def degraded(self) -> list[str]:
        """The faults in the first line of the screen."""
        found = re.search(r"degraded: ([a-z_]+(?:, [a-z_]+)*)", self.screen)
        return found[1].split(", ") if found else []


@pytest.mark.tier("long")
def test_top_shows_outages_recovers_by_itself_and_restores_the_terminal(make_postgres, node, node_url, tmp_path):
    database = make_postgres()
    migrate_with_roles(database.url)
    with fleet_on(database.url, node_url, tmp_path) as fleet, closing(Top(fleet.env, "top")) as top:
        fleet.start("scheduler")
        fleet.until("the scheduler to be shown", lambda: "schedulers cover 100% of jobs" in top.screen)
        node.crash()
        fleet.until("the broker's outage to be shown", lambda: "broker" in top.degraded)
        database.crash()
        fleet.until("the store's outage to be shown", lambda: "store unavailable for" in top.screen)
        database.start()
        fleet.until("the store to be back", lambda: top.screen and "store unavailable" not in top.screen)
        node.start()
        fleet.until("the broker to be back", lambda: top.degraded == ["no_worker"])
        assert top.press(b"q") == 0
        assert top.settings() == top.before
