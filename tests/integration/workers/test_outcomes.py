"""Every way in which a run can end, on real servers. Each leaves the right row, reason and attempts, and no message."""

import re
from contextlib import closing
from pathlib import Path

import pika
import psycopg
import pytest
from rota import Client, after
from rota.sched.base.durations import rfc3339
from rota.sched.broker.work import encode
from rota.sched.model.attempts import Dispatch
from rota.sched.model.job import Call
from servers.management import Management

from tests.conftest import BOUND
from tests.integration.conftest import Fleet

HERE = Path(__file__).parent
KILLED = -9

# handler or event: (outcome or "dead", pattern of the reason, attempts spent)
ENDS = {
    "returns": ("succeeded", None, 1),
    "raises": ("dead", r"2 attempts failed, the last with RuntimeError: no luck at amqp://me:\*\*\*@broker/", 2),
    "recovers": ("succeeded", None, 2),
    "gives_up": ("dead", "the customer is gone", 1),
    "is_choosy": ("dead", "its handler does not retry KeyError: 'city'", 1),
    "has_a_window": (
        "dead",
        r"more than 1s after the run was due; the last of \d failed with RuntimeError: still not",
        None,
    ),
    "is_not_needed": ("cancelled", "there is nothing to do", 1),
    "snoozes": ("succeeded", None, 1),
    "sets_its_own_delay": ("succeeded", None, 2),
    "hangs": ("dead", r"its only attempt failed with TimeoutError: .* timeout of 300ms", 1),
    "hangs_in_a_thread": ("dead", r"its only attempt failed with TimeoutError: .* timeout of 300ms", 1),
    "hangs_in_a_process": (
        "dead",
        "its only attempt failed with TimeoutError: .* timeout of 1s: its process was killed",
        1,
    ),
    "dies_in_its_process": (
        "dead",
        r"its only attempt failed with ProcessDied: .* died with signal 9 \(SIGKILL\)",
        1,
    ),
    "notices": ("dead", "noticed in time", 1),
    "waits": ("cancelled", "cancelled by client@.*: wrong customer", 1),
    "waits_in_a_thread": ("cancelled", "cancelled by client@.*: wrong customer", 1),
    "waits_in_a_process": ("cancelled", "cancelled by client@.*: wrong customer", 1),
    "cancelled, then its worker is lost": (
        "cancelled",
        r"cancelled by client@.*: wrong customer \(its worker was lost meanwhile\)",
        1,
    ),
    "cancelled, then its worker drains": ("cancelled", "cancelled by client@.*: wrong customer", 1),
    "cancelled while it retries": ("cancelled", "cancelled by client@.*: wrong customer", 1),
    "cancelled before it is due": ("cancelled", "cancelled by client@.*: wrong customer", 0),
    "cancelled while it waits": ("cancelled", "cancelled by client@.*: wrong customer", 0),
    "cancelled while it is held": ("cancelled", "cancelled by client@.*: wrong customer", 0),
    "expires while it is held": ("expired", "within 12s of its due time", 0),
    "holds up one": ("cancelled", "cancelled by client@.*: it took too long", 1),
    "holds up the other": ("cancelled", "cancelled by client@.*: it took too long", 1),
    "expires in its queue": ("expired", "within 1s of its due time", 0),
    "expires while it retries": ("expired", "within 12s of its due time", 1),
    "timeout of its own": ("dead", "TimeoutError", 2),
    "attempts of its own": ("dead", "4 attempts failed", 4),
    "unknown handler": ("dead", "no worker of queue outcomes has had handler missing for 3s", 0),
    "comes_with_the_next_deploy": ("succeeded", None, 1),
    "discarded": ("discarded", "discarded by client@.*: not needed", 1),
    "kills_its_worker": ("dead", "2 attempts failed, the last with ProcessDied", 2),
    "needs_a_lost_workers_checkpoint": ("succeeded", None, 1),
    "delivery limit": ("succeeded", None, 1),
    "delivery limit while it retries": ("succeeded", None, 2),
}


class Outcomes(Fleet):
    def __init__(self, store, broker, logs):
        super().__init__(store, broker, logs)
        self.env |= {"ROTA_APP": "outcomes_app:app", "PYTHONPATH": str(HERE), "ROTA_UNKNOWN_AFTER": "3"}
        self.ids = {}
        self.client = Client.open(store)

    def close(self):
        self.client.close()
        super().close()

    def submit(self, name, handler=None, queue="outcomes", when=None, **options):
        ref = self.client.submit(Call(handler or name, {}, queue), *([when] if when else []), **options)
        self.ids[name] = ref.id

    def cancel(self, name, reason="wrong customer"):
        self.client.cancel(self.ids[name], running=True, reason=reason)

    def state(self, name):
        return self.value("select state from rota.run where job_id = %s", self.ids[name])

    def dispatch(self, name):
        """The dispatch from which a run's message is encoded."""
        columns = "dispatch, job_id::text, scheduled_for, queue, handler, tenant"
        (row,) = self.db.execute(f"select {columns} from rota.run where job_id = %s", [self.ids[name]])
        found = Dispatch(*row)
        return found._replace(scheduled_for=rfc3339(found.scheduled_for))

    def end_of(self, name):
        """(outcome, reason, attempts) of a run, or None while it is alive."""
        return self.db.execute(
            "select outcome, reason, attempt from rota.history where job_id = %(id)s union all "
            "select 'dead', reason, attempt from rota.dead where job_id = %(id)s",
            {"id": self.ids[name]},
        ).fetchone()


@pytest.fixture
def management(node):
    """The API of `node`. The queues of the shared broker report their figures only once a minute."""
    return Management(node.url, node.management_url)


@pytest.fixture
def outcomes(store_url, node, node_url, tmp_path):
    with closing(Outcomes(store_url, node_url, tmp_path)) as found:
        found.start("scheduler")
        found.worker = found.start("worker", "--queue", "outcomes", "--drain-timeout", "6s")
        found.until_working()
        yield found


def queues_with_messages(management, node_url):
    """The queues of the vhost that contain messages, including unacked ones and those that wait to be dead-lettered."""
    vhost = node_url.rpartition("/")[2]
    found = {}
    for queue in management.request("GET", f"/api/queues/{vhost}"):
        number = queue.get("messages", 0) + queue.get("messages_dlx", 0)
        if number:
            found[queue["name"]] = number
    return found


def lose_workers(outcomes):
    """Loses two workers in a row to the run in the queue `poison`, and a third one that has three runs."""
    outcomes.submit("cancelled, then its worker is lost", "ignores_its_cancel", "poison2")
    outcomes.submit("comes_with_the_next_deploy", queue="poison2")
    outcomes.submit("kills_its_worker", queue="poison")
    outcomes.env["ROTA_UNKNOWN_AFTER"] = "60"
    doomed = outcomes.start("worker", "--queue", "poison2")
    for _ in range(2):
        victim = outcomes.start("worker", "--queue", "poison")
        outcomes.until("the worker to be killed", lambda: victim.poll() is not None)  # noqa: B023 - called at once
        assert victim.returncode == KILLED
    outcomes.until("the run to begin", lambda: outcomes.state("cancelled, then its worker is lost") == "running")
    outcomes.cancel("cancelled, then its worker is lost")
    outcomes.until(
        "the unknown handler to be logged", lambda: "'comes_with_the_next_deploy'" in outcomes.log_of(doomed)
    )
    outcomes.submit("needs_a_lost_workers_checkpoint", queue="poison2")
    outcomes.until("the worker to be killed", lambda: doomed.poll() is not None)
    assert doomed.returncode == KILLED


def assert_end(name, found, expected):
    outcome, reason, attempts = found
    assert outcome == expected[0], (name, outcome, reason)
    assert reason is None if expected[1] is None else re.search(expected[1], reason), (name, reason)
    assert attempts == expected[2] or expected[2] is None, (name, attempts)


def test_every_end_of_a_run_leaves_its_row_and_no_message(outcomes, management, node_url):
    for name in (
        *("returns", "raises", "recovers", "gives_up", "is_choosy", "has_a_window", "is_not_needed", "snoozes"),
        *("sets_its_own_delay", "hangs", "hangs_in_a_thread", "notices", "waits", "waits_in_a_thread"),
        *("hangs_in_a_process", "dies_in_its_process", "waits_in_a_process"),
    ):
        outcomes.submit(name)
    outcomes.until("the first end", lambda: outcomes.end_of("returns"))  # from now on, runs begin before they expire
    outcomes.submit("cancelled while it retries", "will_be_retried")
    outcomes.submit("cancelled before it is due", "returns", when=after(3600))
    outcomes.submit("cancelled while it waits", "comes_late", "late")
    outcomes.submit("expires in its queue", "comes_late", "late", expires=1)
    outcomes.submit("expires while it retries", "will_be_retried", expires=12)
    outcomes.submit("timeout of its own", "waits", timeout=0.3, retry={"attempts": 2, "base": 0.2})
    outcomes.submit("attempts of its own", "raises", retry={"attempts": 4, "base": 0.1, "cap": 0.1})
    outcomes.submit("unknown handler", "missing")
    outcomes.submit("cancelled, then its worker drains", "ignores_its_cancel")
    outcomes.until("a retry", lambda: outcomes.state("cancelled while it retries") == "retrying")
    outcomes.cancel("cancelled while it retries")
    outcomes.until("the warning", lambda: "unknown_handler" in outcomes.status()["degraded"])
    outcomes.submit("discarded", "gives_up")
    for name, first, more in (
        ("cancelled while it is held", "holds up one", {}),
        ("expires while it is held", "holds up the other", {"expires": 12}),
    ):
        outcomes.submit(first, "forbids_overlap", tenant=first[-3:])
        outcomes.submit(name, "forbids_overlap", tenant=first[-3:], **more)
    outcomes.until("one to be held", lambda: outcomes.state("cancelled while it is held") == "held")

    waiting = ("waits", "waits_in_a_thread", "waits_in_a_process", "cancelled, then its worker drains")
    outcomes.until("the runs to begin", lambda: {outcomes.state(n) for n in waiting} == {"running"})
    outcomes.until("one to wait", lambda: outcomes.state("cancelled while it waits") == "waiting")

    def note(name):
        return (outcomes.client.get(outcomes.ids[name]).runs[0]["progress"] or {}).get("note")

    for name in ("waits", "waits_in_a_process"):
        outcomes.until("progress", lambda name=name: note(name) == "half-way")
    for name in (*waiting, "cancelled before it is due", "cancelled while it waits"):
        outcomes.cancel(name)
    outcomes.cancel("cancelled while it is held")

    lose_workers(outcomes)
    outcomes.env["OUTCOMES_DEPLOYED"] = "1"
    outcomes.start("worker", "--queue", "poison2", "--queue", "late", "--queue", "poison", "--queue", "outcomes")

    outcomes.until("the held run to expire", lambda: outcomes.end_of("expires while it is held"))
    for name in ("holds up one", "holds up the other"):
        outcomes.cancel(name, "it took too long")
    outcomes.until("the run to die", lambda: outcomes.end_of("discarded"))
    (died,) = outcomes.client.get(outcomes.ids["discarded"]).dead
    outcomes.client.discard(f"{died['job_id']}@{died['scheduled_for']}", reason="not needed")
    here = {name: end for name, end in ENDS.items() if not name.startswith("delivery limit")}
    for name in set(here) - {"cancelled, then its worker drains"}:
        outcomes.until(name, lambda name=name: outcomes.end_of(name))
    outcomes.worker.terminate()
    assert outcomes.worker.wait(BOUND) == 0
    for name, expected in here.items():
        assert_end(name, outcomes.end_of(name), expected)
    assert outcomes.value("select count(*) from rota.run") == 0
    assert "hush" not in str(outcomes.db.execute("select reason, errors from rota.dead").fetchall())

    outcomes.until("all queues to be empty", lambda: not queues_with_messages(management, node_url))


def test_results_and_errors_after_a_block_decide_the_outcome_of_its_run(outcomes):
    for then in ("return", "raise"):
        ref = outcomes.client.submit(Call("goes_on_after_its_block", {"then": then}, "outcomes"))
        returned = "select result = '\"late result\"' from rota.history where job_id = %s"
        late = (
            returned if then == "return" else "select jsonb_array_length(errors) = 2 from rota.dead where job_id = %s"
        )
        outcomes.until("the late result or error", lambda late=late, ref=ref: outcomes.value(late, ref.id))
        title, *lines = outcomes.rota("show", ref.id).splitlines()[1:]
        attempts = [line for line in lines if line.startswith("  attempt")]
        assert f"{'succeeded' if then == 'return' else 'dead'}, attempt 2" in title
        expected = [
            "  attempt 1: RuntimeError: before",
            "  attempt 2: RuntimeError: after the block",
        ]
        assert attempts == expected[: 1 if then == "return" else 2]


def until_set_ready(outcomes, channel, name):
    """Returns the message to the queue `tried` until it exceeds the delivery limit."""
    first = outcomes.dispatch(name).dispatch
    ready = "select dispatch > %s or ready_at is not null from rota.run where job_id = %s"

    def give_back():
        method, *_ = channel.basic_get("rota.q.tried")
        if method:
            channel.basic_reject(method.delivery_tag, requeue=True)

    outcomes.until("the delivery limit", lambda: outcomes.value(ready, first, outcomes.ids[name]) or give_back())


@pytest.mark.tier("long")
def test_a_run_survives_the_delivery_limit_of_its_queue(outcomes, management, node_url):
    """An operator's policy sets the limit, and a consumer returns the message until it exceeds the limit."""
    vhost = node_url.rpartition("/")[2]
    policy = {"pattern": "^rota[.]q[.]tried$", "definition": {"delivery-limit": 1}, "apply-to": "queues"}
    management.request("PUT", f"/api/policies/{vhost}/limit", policy)
    outcomes.submit("delivery limit", "returns", "tried")
    outcomes.until("the run to wait", lambda: outcomes.state("delivery limit") == "waiting")
    published = (
        "select exists (select from rota.run r join rota.member m on m.watermark >= r.dispatch where r.job_id = %s)"
    )
    outcomes.until("its message", lambda: outcomes.value(published, outcomes.ids["delivery limit"]))
    with closing(pika.BlockingConnection(pika.URLParameters(node_url))) as connection:
        channel = connection.channel()
        until_set_ready(outcomes, channel, "delivery limit")
        # Copies of a message are dropped while their run waits for a retry. Its own message is in the ladder.
        outcomes.submit("delivery limit while it retries", "recovers", retry={"base": 10, "cap": 10})
        outcomes.until("a retry", lambda: outcomes.state("delivery limit while it retries") == "retrying")
        channel.basic_publish("", "rota.q.tried", encode(outcomes.dispatch("delivery limit while it retries")))
        until_set_ready(outcomes, channel, "delivery limit while it retries")
    outcomes.start("worker", "--queue", "tried")
    for name in ("delivery limit", "delivery limit while it retries"):
        outcomes.until("the run to end", lambda name=name: outcomes.end_of(name))
        assert outcomes.end_of(name) == ENDS[name]
    outcomes.until("all queues to be empty", lambda: not queues_with_messages(management, node_url))
    with psycopg.connect(outcomes.store) as db:
        assert db.execute("select count(*) from rota.dead").fetchone() == (0,)
