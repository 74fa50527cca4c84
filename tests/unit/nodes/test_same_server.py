"""Nodes distinguish two RabbitMQ servers from one server that was replaced."""

import pytest
from rota import Unreachable
from rota.sched.node.same_broker import SameServer
from rota.sched.node.stats import Stats
from rota.sched.store.values import OtherBroker


class Node:
    """A node with its connection. `server` is None while that is down."""

    def __init__(self, fleet, server, name="RabbitMQ"):
        async def figures():
            return [{}, *(each.stats.to_json() for each in fleet)]  # the first is of release 0.4.0

        self.server, self.stats = server, Stats()
        self.check = SameServer(self, name, self.stats, figures)
        fleet.append(self)

    async def server_id(self, _expected):
        if self.server is None:
            raise Unreachable("down")
        return self.server


async def beat(*nodes, times=10):
    for node in nodes * times:
        await node.check._round(compare=True)


@pytest.mark.parametrize(("first", "second"), ["ab", "ba"])
@pytest.mark.parametrize("before", ["same", None])
async def test_the_node_that_reaches_another_server_later_exits_even_if_it_is_the_oldest(first, second, before):
    fleet = []
    stray, *others = Node(fleet, before and first), Node(fleet, first), Node(fleet, first)
    await beat(*fleet)
    stray.server = second
    await beat(stray)
    await beat(*others)
    with pytest.raises(OtherBroker, match="another server or cluster"):
        await beat(*fleet)
    await beat(*others)


async def test_of_two_nodes_that_start_at_once_on_two_servers_only_one_exits():
    fleet = []
    one, other = Node(fleet, "a"), Node(fleet, "b")
    for node in (one, other):  # neither has seen a report
        node.check._compare(node.server, [])
    with pytest.raises(OtherBroker):
        await beat(one, other)
    await beat(one)


async def test_nodes_follow_a_server_that_was_replaced_however_late():
    fleet = []
    early, late = Node(fleet, "old"), Node(fleet, "old")
    await beat(*fleet)
    early.server, late.server = "new", None
    await Node(fleet, "new").check.admit(0.01, 0.03)
    await beat(*fleet)
    late.server = "new"
    await beat(*fleet)
    assert {each.stats.to_json()["broker"]["id"] for each in fleet} == {"new"}
