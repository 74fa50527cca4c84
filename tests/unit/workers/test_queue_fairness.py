"""The order in which a worker takes deliveries from its queues."""

from types import SimpleNamespace

from rota.workers.inbox.messages import FairQueue


def filled(text):
    """A queue with one delivery for each word: `b2` is the second delivery of queue b."""
    queue = FairQueue()
    for word in text.split():
        queue.put(SimpleNamespace(queue=word[0], name=word, bundle=None))
    return queue


def names(jobs):
    return " ".join(job.name for job in jobs)


def left(queue):
    return names(job for jobs in queue._queues.values() for job in jobs)


def test_queues_take_turns():
    queue = filled("a1 a2 a3 a4 b1 b2 c1")
    assert names(queue.take(3)) == "a1 b1 c1"
    assert names(queue.take(1)) == "a2"
    assert names(queue.take(9)) == "b2 a3 a4"
    assert len(queue) == 0


def test_a_queue_that_was_empty_for_a_while_keeps_its_turn():
    queue = filled("a1 b1")
    assert names(queue.take(1)) == "a1"
    (other,) = queue.take(1)
    assert names(queue.take(1)) == ""
    for word in ("b2", "a2"):
        queue.put(SimpleNamespace(queue=word[0], name=word))
    assert (other.name, names(queue.take(1))) == ("b1", "a2")


def test_deliveries_can_be_put_back_and_removed():
    queue = filled("a1 a2 a3 b1 b2")
    queue.put_back(queue.take(4))
    assert left(queue) == "a1 a2 a3 b1 b2"
    assert names(queue.shorten("a", 1)) == "a2 a3"
    assert names(queue.drop(lambda job: job.name == "b1")) == "b1"
    assert left(queue) == "a1 b2"
