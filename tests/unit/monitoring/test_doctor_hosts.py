"""`rota doctor` judges the zone rules and the clocks of all hosts."""

import pytest
from rota.cli.commands.doctor import clocks, zones
from rota.sched.node.heartbeat import clock_offset
from rota.sched.timing.zones import zone_source

OWN = zone_source().iana
YEAR = int(OWN[:4])


def nodes(figure, *values):
    return [{"kind": "worker", "id": n, "host": f"h{n}", figure: value} for n, value in enumerate(values, 1)]


@pytest.mark.parametrize(("years", "state"), [(0, "ok"), (1, "ok"), (2, "warning")])
def test_zone_rules_from_the_year_before_last_are_old_even_if_all_hosts_agree(years, state):
    assert zones(nodes("zones", OWN), YEAR + years).state == state


def test_hosts_with_older_rules_than_another_are_named():
    check = zones(nodes("zones", OWN, f"{YEAR - 1}b"), YEAR)
    assert (check.state, check.text.rpartition(": ")[2]) == ("warning", f"worker 2 on h2 has {YEAR - 1}b")
    assert f"this host has {OWN}" in zones(nodes("zones", f"{YEAR + 1}a"), YEAR).text


def test_nodes_whose_clocks_differ_are_named():
    check = clocks(nodes("clock_s", 0.1, -90), 0.0)
    assert (check.state, check.text.rpartition(": ")[2]) == ("warning", "worker 2 on h2 by -90s")
    assert clocks([], 3.0).state == "warning"


def test_nodes_that_report_nothing_are_counted():
    for check in (zones(nodes("zones", None), YEAR), clocks(nodes("clock_s", None), 0.0)):
        assert (check.state, check.text.rpartition("; ")[2]) == ("ok", "not reported by 1 process")


@pytest.mark.parametrize(("store", "offset"), [(100, 0), (115, 0), (130, 0), (90, 10), (140, -10)])
def test_a_slow_answer_is_not_taken_for_a_wrong_clock(store, offset):
    assert clock_offset(store, 100, 130) == offset
