"""Order keys with the client, with `needs`, and in users' transactions. The conformance suite has the basic rules."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg
import pytest
from rota import (
    App,
    Client,
    Conflict,
    Context,
    Limit,
    Retry,
    Submission,
    UsageError,
    after,
    every,
)
from rota.sched.apps.several_apps import rows_of
from rota.sched.base.errors import StoreFault
from rota.sched.model import order
from rota.sched.model.attempts import End
from rota.sched.model.order import Continuing
from rota.sched.model.request import new_job
from rota.sched.store.common import order as lines
from rota.sched.store.common.needs import waiters
from rota.sched.store.postgres.connections.errors import translate
from rota.testing import Sandbox

from tests.store.stores import POSTGRES, on, on_every_store, on_servers
from tests.waiting import BOUND

app = App("accounts")
DAY = 86_400


@app.handler
def event(n: int) -> None: ...


class Line:
    """A client, a scheduler and a worker. A test begins what is due, and then chooses how each attempt ends."""

    def __init__(self, user_store):
        self.user_store, self.cluster, self.client = user_store, user_store.cluster, Client(user_store.store)
        self.scheduler, self.worker = self.cluster.join(), self.cluster.join("worker")
        self.running, self.jobs = {}, {}

    def submit(self, *numbers, when=None, order_key="a", **options):
        for n in numbers:
            self.jobs[n] = self.client.submit(event.call(n), when or after(0), order_key=order_key, **options).id

    def begin(self):
        """Begins all that is due, and returns the numbers."""
        begun = self.cluster.begin(self.worker, *self.cluster.claim(self.scheduler))
        new = {int(run.args.strip('{"n: }')): run for run in begun}
        self.running |= new
        return sorted(new)

    def end(self, n, kind="succeeded", **more):
        run = self.running[n]
        assert not self.cluster.run(self.cluster.store.settle([End(run.key, run.fence, kind, **more)]))

    def after(self, n, kind="succeeded", **more):
        self.end(n, kind, **more)
        return self.begin()

    def drain(self):
        """Lets everything succeed. Returns the numbers that have begun together, round by round."""
        rounds = []
        while begun := self.begin():
            rounds.append(begun)
            for n in begun:
                self.end(n)
        return rounds

    def table(self, name):
        return f"rota.{name}" if self.user_store.url.startswith("postgres") else f"rota_{name}"

    def count(self, name):
        return self.user_store.sql(f"select count(*) from {self.table(name)}")[0]


def settle_waiters(cluster):
    cluster.run(
        waiters.settle(
            cluster.store, [edge for edge in cluster.run(waiters.scan(cluster.store, waiters.START)) if edge.ended]
        )
    )


@pytest.fixture
def line(user_store):
    found = Line(user_store)
    with closing(found.client):
        yield found


@on_every_store
def test_the_client_shows_and_frees_a_blocked_line_and_an_empty_line_leaves_no_rows(line):
    line.submit(1, release_on_dead=True)
    line.submit(2, key="k")
    line.submit(3)
    with pytest.raises(Conflict, match="order_key"):
        line.submit(2, key="k", order_key="b")
    assert [job["args"]["n"] for job in line.client.jobs(order_key="a", limit=10)] == [1, 2, 3]
    assert (line.begin(), line.after(1, "dead")) == ([1], [2])
    line.client.redrive(line.jobs[1])
    assert "It waits behind 2 jobs with order key 'a'" in line.client.explain(line.jobs[1])[0].text
    assert line.after(2, "dead") == []
    assert "order_blocked" in line.client.status().degraded
    assert [run["order_key"] for run in line.client.dead(order_key="a")] == ["a"]
    assert line.client.cancel(line.jobs[2]).runs == 1
    line.submit(4, order_key=Continuing.of("a", line.jobs[3]))
    assert line.drain() == [[3], [4], [1]]
    line.cluster.sweep()
    assert [line.count(name) for name in ("order_line", "order_place", "order_note")] == [0, 0, 0]


@on_every_store
def test_a_redriven_job_never_waits_behind_a_job_that_needs_it(line):
    line.submit(1, 2, release_on_dead=True)
    line.submit(3)
    line.submit(4, needs=[line.jobs[1], line.jobs[2]])
    line.submit(5)
    assert (line.begin(), line.after(1, "dead"), line.after(2, "dead")) == ([1], [2], [3])
    line.client.redrive(line.jobs[1], line.jobs[2])
    assert (line.begin(), line.after(3), line.after(1), line.after(2)) == ([], [1], [2], [])
    settle_waiters(line.cluster)
    assert line.drain() == [[4], [5]]


@on_every_store
def test_a_dead_job_can_be_redriven_although_the_job_behind_it_has_taken_its_idempotency_key(line):
    line.submit(1, key="k", on_conflict="keep")
    assert (line.begin(), line.after(1, "dead")) == ([1], [])
    line.submit(2, key="k", on_conflict="keep")
    assert line.client.explain(line.jobs[2])[0].remedy.startswith("rota redrive")
    line.client.redrive(line.jobs[1])
    assert line.client.submit(event.call(3), key="k", on_conflict="keep", order_key="a").id == line.jobs[2]
    assert line.drain() == [[1], [2]]


@on_every_store
def test_the_explanation_of_a_batch_names_the_dead_job_in_front_of_its_member(line):
    line.submit(3, order_key=None, regardless=True, needs=[Submission(event.call(n), order_key="a") for n in (1, 2)])
    assert (line.begin(), line.after(1, "dead")) == ([1], [])
    assert "order_blocked" in [reason.code for reason in line.client.explain(line.jobs[3])]


@on(POSTGRES)
def test_a_submit_that_has_waited_too_long_for_its_key_says_so(line):
    with psycopg.connect(line.user_store.url) as first, psycopg.connect(line.user_store.url) as second:
        line.submit(1, connection=first)
        second.execute("set statement_timeout = 500")
        with pytest.raises(psycopg.errors.QueryCanceled) as raised:
            line.submit(2, connection=second)
        second.rollback()
    assert "another open transaction has submitted a job with an order key" in str(translate(raised.value))


@on_every_store
def test_the_replacement_of_a_batch_frees_the_key_of_its_dead_member(line):
    line.submit(2, order_key=None, key="batch", needs=[Submission(event.call(1), order_key="a")])
    line.submit(3)
    assert (line.begin(), line.after(1, "dead")) == ([1], [])
    line.submit(4, order_key=None, key="batch", on_conflict="replace")
    assert line.drain() == [[3, 4]]


@on_every_store
def test_a_delay_and_a_pause_keep_their_places_and_an_update_skips_no_job(line):
    line.submit(1, when=after("1h"))
    line.submit(2, 3)
    line.client.pause(line.jobs[2])
    line.client.update(line.jobs[3], after(0), queue="other")
    assert line.begin() == []
    (reason,) = line.client.explain(line.jobs[3])
    assert "It waits behind 2 jobs with order key 'a'. The first is job" in reason.text
    assert reason.remedy.endswith("--in 0s")
    line.cluster.testbed.pass_time(3601)
    assert line.drain() == [[1]]
    assert line.client.explain(line.jobs[3])[0].remedy.startswith("rota resume")
    line.client.resume(line.jobs[2])
    assert line.drain() == [[2], [3]]


@pytest.mark.tier("core")
@on_every_store
def test_members_get_their_places_before_the_job_that_needs_them(line):
    members = [Submission(event.call(1), order_key="a"), event.call(2), Submission(event.call(3), order_key="a")]
    line.submit(4, needs=members)
    line.submit(5)
    assert (line.begin(), line.after(1), line.after(3), line.after(2)) == ([1, 2], [3], [], [])
    settle_waiters(line.cluster)
    assert (line.begin(), line.after(4)) == ([4], [5])
    line.submit(7, needs=[event.call(6)])
    assert (line.begin(), line.after(6)) == ([6], [])
    settle_waiters(line.cluster)
    assert (line.begin(), line.after(5)) == ([], [7])


@on_every_store
def test_a_sweep_mends_the_lines_of_jobs_that_have_lost_their_key_in_an_older_release(line, monkeypatch):
    monkeypatch.setattr(lines, "SWEPT", 1)
    line.submit(1, 2, 3, 4)
    line.submit(11, 12, order_key="b")
    assert line.begin() == [1, 11]
    line.user_store.sql(f"update {line.table('run')} set order_key = null")
    line.user_store.sql(f"delete from {line.table('job')} where id in ('{line.jobs[2]}', '{line.jobs[3]}')")
    assert (line.after(1), line.after(11, "dead")) == ([], [])
    for _ in range(3):
        line.cluster.recover(line.scheduler)
    assert line.begin() == [4]
    assert [each["order_key"] for each in line.client.status().blocked_keys["longest"]] == ["b"]


@on_every_store
def test_long_lines_are_counted_by_their_positions(line):
    line.client.submit_many([Submission(event.call(n), order_key="a") for n in range(order.COUNTED + 201)])
    line.submit(5000)
    assert (line.begin(), line.after(0, "dead")) == ([0], [])
    assert line.client.status().blocked_keys["longest"][0]["behind"] == order.COUNTED + 201
    (reason,) = line.client.explain(line.jobs[5000])
    assert (reason.code, reason.remedy.split()[:2]) == ("order_blocked", ["rota", "redrive"])
    assert "behind about 1,201 jobs" in reason.text


# Transactions.


@on_servers
def test_an_open_submit_holds_up_only_later_submits_of_its_key(line):
    line.submit(1)
    assert line.begin() == [1]
    with (
        line.user_store.engine.connect() as first,
        ThreadPoolExecutor(1) as pool,
        closing(Client(line.user_store.store)) as other,
    ):
        first.begin()
        line.submit(2, connection=first)
        later = pool.submit(other.submit, event.call(3), order_key="a")
        line.submit(11, order_key="b")
        assert line.after(1) == [11]
        line.cluster.recover(line.scheduler)
        assert not later.done()
        first.commit()
        later.result(BOUND)
    assert line.drain() == [[2], [3]]


@on_every_store
def test_a_submit_that_is_rolled_back_leaves_no_place(line):
    with line.user_store.engine.connect() as connection:
        connection.begin()
        line.submit(1, connection=connection)
        connection.rollback()
    line.submit(2)
    assert line.drain() == [[2]]


@pytest.mark.tier("core")
@on_servers
def test_a_locked_first_job_gets_its_turn_after_the_commit_and_holds_up_no_other_key(line):
    line.submit(1, 2)
    line.submit(11, 12, order_key="b")
    assert line.begin() == [1, 11]
    with line.user_store.engine.begin() as connection:
        line.client.update(line.jobs[2], timeout=5, connection=connection)
        line.end(1)
        assert line.after(11) == [12]
    line.cluster.testbed.pass_time(1)
    assert line.begin() == [2]


@on_servers
def test_large_submits_with_the_same_keys_in_opposite_orders_do_not_deadlock(line):
    keys, both = [f"key-{n}" for n in range(1200)], threading.Barrier(2)

    def submit(some):
        with line.user_store.engine.begin() as connection, closing(Client(line.user_store.store)) as client:
            both.wait(BOUND)
            client.submit_many([Submission(event.call(0), order_key=key) for key in some], connection=connection)

    with ThreadPoolExecutor(2) as pool:
        list(pool.map(submit, (keys, keys[::-1])))
    assert line.count("order_place") == 2400


@on(POSTGRES)
def test_an_old_snapshot_never_takes_the_place_of_a_later_commit(line):
    line.submit(1)
    with psycopg.connect(line.user_store.url) as db:
        db.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        db.execute("select 1")
        assert line.drain() == [[1]]
        line.submit(2, connection=db)
        db.commit()
        db.execute("select 1")
        line.submit(3)
        with pytest.raises((psycopg.errors.SerializationFailure, StoreFault), match="serialize"):
            line.submit(4, connection=db)
        db.rollback()
    assert line.drain() == [[2], [3]]


# Doors and refusals.


@on(POSTGRES)
def test_sql_submits_into_the_same_line_with_the_same_request(line):
    line.cluster.sql(
        "insert into rota.handler (name, app, queue, args_schema, seen_at) values ('event', 'accounts', %s, '{}', now())",
        event.call(0).queue,
    )
    submit = "select rota.submit('event', jsonb_build_object('n', %s::int), order_key => %s, key => %s, release_on_dead => true)::text"
    line.submit(1)
    ((job,),) = line.cluster.sql(submit, 2, "a", "k")
    line.submit(3)
    assert line.client.submit(event.call(2), key="k", order_key="a", release_on_dead=True).id == job
    assert (line.begin(), line.after(1), line.after(2, "dead")) == ([1], [2], [3])
    for bad in ("", "a ", "\u00a0a", "x" * 201):
        with pytest.raises(psycopg.errors.InvalidParameterValue, match="order_key is"):
            line.cluster.sql(submit, 4, bad, None)


@pytest.mark.parametrize(
    ("when", "options", "message"),
    [
        (every("1h"), {"order_key": "a"}, "is for jobs that run once"),
        (after(0), {"release_on_dead": True}, "give an order_key"),
        (after(0), {"order_key": "a", "release_on_dead": "no"}, "give True or False"),
        *((after(0), {"order_key": key}, "order_key") for key in ("", " a", "a\n", "x" * 201, 7, "a\0")),
    ],
)
def test_options_without_a_sound_meaning_are_refused(when, options, message):
    with pytest.raises(UsageError, match=message):
        new_job(event.call(1), when, **options)


# Handlers, in a sandbox.


def test_order_holds_through_retries_sleeps_limits_and_follow_ups():
    shop, done = App("shop"), []

    @shop.handler(retry=Retry(attempts=3), limit=Limit("one", running=1))
    def work(ctx: Context, name: str) -> None:
        if name == "retries" and ctx.attempt < 3:
            raise ValueError(name)
        if name == "sleeps":
            ctx.sleep("a while", "2d")
            ctx.follow(work.call("follows"), order_key="a")
        done.append(name)

    with Sandbox(shop) as sandbox:
        for name in ("retries", "sleeps", "last"):
            sandbox.client.submit(work.call(name), order_key="a")
        sandbox.client.submit(work.call("other"), order_key="b")
        sandbox.advance("3d")
    assert done == ["other", "retries", "sleeps", "last", "follows"]


@pytest.mark.parametrize("last_key", [None, "a"])
def test_an_added_member_that_would_wait_for_its_own_batch_is_refused(last_key):
    shop = App("shop")

    @shop.handler(retry=Retry(attempts=1))
    def adds(ctx: Context) -> None:
        ctx.add_members([Submission(plain.call(), order_key="a")])

    @shop.handler
    def plain() -> None: ...

    with Sandbox(shop) as sandbox:
        batch = Submission(plain.call(), needs=[adds.call()])
        last = sandbox.client.submit(plain.call(), needs=[batch], order_key=last_key)
        sandbox.run_due()
        dead = [run["reason"] for run in sandbox.client.dead()]
        assert sandbox.client.get(last).state == ("scheduled" if last_key else "succeeded")
    assert ["could close a cycle" in reason for reason in dead] == [True] * bool(last_key)


@pytest.mark.tier("long")
@on(POSTGRES)
def test_many_submits_in_one_transaction_keep_their_order_and_seldom_update_their_lines(line):
    line.cluster.run(line.cluster.store.announce(rows_of(app), ["default"]))
    with psycopg.connect(line.user_store.url) as connection:
        for n in range(0, 3000, 300):  # the client and SQL take turns
            for key in "ab":
                line.client.submit(event.call(n), order_key=key, connection=connection)
            connection.execute(
                "select rota.submit('event', jsonb_build_object('n', n), order_key => key)"
                " from generate_series(%s + 1, %s + 299) n, lateral (select unnest('{a,b}'::text[]) where n > 0) x(key)",
                [n, n],
            )
        updates = connection.execute("select pg_stat_get_xact_tuples_updated('rota.order_line'::regclass)").fetchone()
    line.submit(3000)
    places = """select (args ->> 'n')::int, position from rota.order_place p join rota.job j on j.id = p.job_id
        where p.order_key = 'a' order by position"""
    numbers, positions = zip(*line.cluster.sql(places), strict=True)
    assert (numbers, len({*positions})) == (tuple(range(3001)), 3001)
    assert updates[0] < 200
    assert 3000 <= line.client.get(line.jobs[3000]).order["ahead"] <= 3400
