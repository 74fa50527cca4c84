"""Mailboxes, which hold short-lived messages for another framework, and the length of a queue."""

from collections.abc import Callable
from typing import Any

import pytest
from rota.sched.base.errors import UsageError
from rota.sched.model.attempts import End
from rota.sched.timing.schedule import Once
lazy from rota.sched.store.conformance.testbed import Cluster

_BINDINGS = [("events", "task.#"), ("events", "worker.#")]


class _Mail:
    """Runs each call of the store as a transaction."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    def __getattr__(self, name: str) -> Callable[..., Any]:
        return lambda *args: self._cluster.run(getattr(self._cluster.store, name)(*args))


def test_each_mailbox_that_fits_gets_a_message_once_and_in_order(cluster: Cluster) -> None:
    mail = _Mail(cluster)
    large = "x" * 3_000_000
    mail.keep_mailbox("all", _BINDINGS, 60)
    mail.keep_mailbox("tasks", [], 60)
    mail.keep_mailbox("tasks", _BINDINGS[:1] * 2, 60)
    assert mail.post("events", lambda key: key == "worker.#", "1", 60) == 1
    assert mail.post("", "tasks", "2", 60) == 1
    assert mail.post("events", lambda _: True, large, 60) == 2
    assert mail.post("other", lambda _: True, "4", 60) == mail.post("", "nobody", "4", 60) == 0
    mail.keep_mailbox("all", _BINDINGS, 60)
    assert mail.count_messages("all") == 2
    assert mail.take_messages(["tasks", "all"], 2) == [("all", "1"), ("tasks", "2")]
    assert mail.take_messages(["all"], 9) == [("all", large)]
    mail.drop_mailbox("tasks")
    mail.keep_mailbox("tasks", [], 60)
    assert mail.take_messages(["tasks", "all"], 9) == mail.take_messages([], 9) == []


def test_the_names_of_mailboxes_are_compared_exactly_and_have_a_limit(cluster: Cluster) -> None:
    mail = _Mail(cluster)
    names = ["a", "A", "a ", "ä", "%s'\\\x06", "".join(chr(0x1F000 + 7 * n) for n in range(255))]
    for name in names:
        mail.keep_mailbox(name, [(name, name)], 60)
    for n, name in enumerate(names):
        assert mail.post(name, lambda _: True, str(n), 60) == mail.post(name, name, str(n), 60) == 1
        assert mail.take_messages(names, 9) == [(name, str(n))] * 2
    for name, key in ("b" * 256, ""), ("a", "b" * 256), ("bbb\0", ""):
        with pytest.raises(UsageError, match=r"bbb.*at most 255"):
            mail.keep_mailbox(name, [("events", key)], 60)


def test_messages_and_mailboxes_expire_and_housekeeping_spares_the_others(cluster: Cluster) -> None:
    mail = _Mail(cluster)
    for name, seconds in ("long", 600), ("short", 60), ("again", 60):
        mail.keep_mailbox(name, _BINDINGS, seconds)
    mail.post("events", "task.#", "lasting", 600)
    mail.post("events", "task.#", "brief", 60)
    cluster.testbed.pass_time(100)
    assert mail.take_messages(["short", "again"], 9) == []
    assert [mail.count_messages("long"), mail.count_messages("short"), mail.post("", "short", "late", 60)] == [1, 0, 0]
    mail.keep_mailbox("again", [], 600)
    assert mail.take_messages(["again"], 9) == []
    assert mail.post("events", "task.#", "new", 60) == 1
    cluster.run_housekeeping()
    assert mail.take_messages(["long"], 9) == [("long", "lasting"), ("long", "new")]


def test_the_length_of_a_queue_counts_due_jobs_and_waiting_runs(cluster: Cluster) -> None:
    mail = _Mail(cluster)
    queue = cluster.job().queue
    cluster.submit(cluster.job(), cluster.job(), cluster.job(queue="other"), cluster.job(when=Once(after=600.0)))
    assert mail.queue_length(queue) == 2
    first, _ = (each for each in cluster.claim(cluster.join()) if each.queue == queue)
    assert mail.queue_length(queue) == 2
    cluster.begin(cluster.join("worker"), first)
    assert [mail.queue_length(queue), mail.queue_length("unknown")] == [1, 0]


def test_the_length_of_a_queue_counts_no_retry_that_lies_ahead(cluster: Cluster) -> None:
    mail = _Mail(cluster)
    *_, begun = cluster.started()
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "retry", seconds=3600.0)]))
    assert mail.queue_length("mail") == 0


def test_a_renewed_mailbox_keeps_its_messages_and_bindings_and_a_dropped_one_loses_them(cluster: Cluster) -> None:
    mail = _Mail(cluster)
    mail.keep_mailbox("a", _BINDINGS[:1], 60)
    mail.post("", "a", "1", 3600)
    mail.keep_mailbox("a", _BINDINGS[1:], 600)
    cluster.testbed.pass_time(100)
    assert [mail.post(exchange, key, "2", 60) for exchange, key in _BINDINGS] == [1, 1]
    assert mail.count_messages("a") == 3
    mail.drop_mailbox("a")
    assert mail.count_messages("a") == mail.post("", "a", "3", 60) == 0
    mail.keep_mailbox("a", [], 60)
    assert mail.count_messages("a") == mail.post("events", lambda _: True, "4", 60) == 0
