"""`rota top` reaches each row of a list that is longer than a page."""

import re

from rota import Client, every

from tests.store.monitoring.test_filters_in_interfaces import top
from tests.store.monitoring.test_screens import send
from tests.store.stores import POSTGRES, on

pytestmark = on(POSTGRES, "sqlite")


def test_top_turns_pages_and_searches_all_of_them(user_store, monkeypatch):
    def names(*keys):
        return re.findall(r"report-\w+", " ".join(top(client, {}, "2", *keys)))

    monkeypatch.setattr("rota.cli.top.panes.LISTED", 2)
    every_name = [f"report-{each}" for each in "abcde"]
    with Client.open(user_store.url) as client:
        for name in every_name:
            client.submit(send(), every("1h"), name=name)
        assert top(client, {}, "2")[-2] == "page 1: 2 of 5   n goes on"
        assert top(client, {}, "2", "n", "n", "n")[-2] == "page 3: 1 of 5   b goes back"
        assert sorted([*names(), *names("n"), *names("n", "n")]) == every_name
        assert names("n", "b") == names("/", *"t-", "enter", "escape") == names()
        (last,) = names("n", "n")
        assert names("/", *last[-3:].upper(), "enter") == [last]
