"""Steps, sleeps and signals on every store. tests/unit/handlers/test_steps.py has the rules that need no particular one."""

import asyncio
import inspect
import shlex
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext, suppress
from contextvars import copy_context

import pytest
import rota
import sqlalchemy as sa
from rota import App, Client, Conflict, Context, Limit, NoRetry, NotFound, Refused, Retry, after, every
from rota.sched.base.errors import Superseded, Unreachable
from rota.sched.model import steps as rules
from rota.sched.model.attempts import Standing
from rota.sched.store.postgres.connections.errors import translate
from rota.workers.commits import step_commits
from rota.workers.commits.connection_pools import Pools
from rota.workers.commits.group_commit import Failure
from rota.workers.concurrency import event_loop
from rota.workers.execution.context import RunContext
from rota.workers.execution.failure_log import log_attempt
from rota.workers.simulated import EndlessLease, SimulatedWorker
from rota.workers.steps import step_parking

from tests.store.stores import POSTGRES, on, on_every_store, on_servers
from tests.waiting import BOUND

INSERT = "insert into charge (id) values (:id)"
DAY = 86_400


class Shop:
    """An app, a scheduler and a worker, which a test moves one attempt at a time."""

    def __init__(self, user_store):
        self.user_store, self.cluster, self.app, self.calls = user_store, user_store.cluster, App("shop"), []
        self.client, self.pools = Client(user_store.store), Pools(user_store.store, 4)
        self.loop = asyncio.Runner(loop_factory=event_loop.new_loop)

    def submit(self, function, when=None, handler=None, **options):
        handler = self.app.handler(**handler or {})(function)
        self.worker, self.scheduler = SimulatedWorker(self.client, self.app, pools=self.pools), self.cluster.join()
        return self.client.submit(handler.call(), when or after(0), **options)

    def begin(self):
        self.cluster.testbed.wake()
        attempts = [self.worker.begin(each) for each in self.cluster.claim(self.scheduler)]
        return [each for each in attempts if not isinstance(each, Standing)]

    def call(self, attempt):
        try:
            value = copy_context().run(RunContext(attempt, self.pools, EndlessLease()).invoke)
            return self.loop.run(self._awaited(value), context=copy_context()) if inspect.iscoroutine(
                value
            ) else value, None
        except BaseException as error:  # noqa: BLE001
            return None, error

    async def _awaited(self, coroutine):
        try:
            return await coroutine
        finally:
            await self.pools.close()

    def run(self, seconds=0):
        """Lets time pass, and returns how the attempts have ended that were due then."""
        if seconds:
            self.cluster.testbed.pass_time(seconds)
        self.worker.beat()
        ends = [self.worker.end(attempt, *self.call(attempt)) for attempt in self.begin()]
        return ["sleep" if end.sleeps else end.kind for end in ends]

    def charge(self, ctx, n):
        self.calls.append(n)
        ctx.write(INSERT, {"id": n})
        return n

    def close(self):
        self.client.close()
        with self.loop:
            self.loop.run(self.pools.close())


@pytest.fixture
def shop(user_store, monkeypatch):
    monkeypatch.setattr(step_parking, "STAY_SECONDS", 0.25)
    with closing(Shop(user_store)) as shop:
        yield shop


def waits(ctx: Context):
    return ctx.wait_for("go", timeout="3d", default="late")


@on_every_store
def test_a_run_takes_each_step_once_through_a_wait_and_a_sleep(shop):
    def refund(ctx: Context):
        cents = ctx.step("price", shop.charge, ctx, 1)
        approval = ctx.wait_for("approved", timeout="3d")
        ctx.step("pay", shop.charge, ctx, 2)
        ctx.sleep("cool off", "14d")
        return [cents, approval, ctx.step("ask", shop.charge, ctx, 3)]

    job = shop.submit(refund, handler={"retry": Retry(attempts=1, retry_for="1h")}, expires="1h")
    assert (shop.run(), shop.run(DAY), shop.client.get(job).state) == (["sleep"], [], "sleeping")
    (reason,) = (each for each in shop.client.explain(job) if each.code == "waits_for_signal")
    assert reason.remedy.endswith(" approved true")
    assert [len(list(shop.client.runs(awaits=name))) for name in ("approved", "approve", "d")] == [1, 0, 0]
    assert (shop.client.status().runs["sleeping"], len(list(shop.client.runs(state="retrying")))) == (1, 0)
    with pytest.raises(Refused, match="it is sleeping"):
        shop.client.retry(job)
    assert not shop.client.signal(job, "approved", {"by": "Łódź"}).duplicate
    assert not list(shop.client.runs(awaits="approved"))
    assert (shop.run(), shop.run(13 * DAY), shop.run(DAY + 1)) == (["sleep"], [], ["succeeded"])
    assert shop.client.wait(job, 0) == [1, {"by": "Łódź"}, 3]
    assert shop.calls == shop.user_store.charges() == [1, 2, 3]
    view = shop.client.get(job)
    assert [(step["step_name"], step["result"]) for step in view.steps] == [
        *[("price", 1), ("approved", {"by": "Łódź"}), ("pay", 2), ("cool off", None), ("ask", 3)]
    ]
    assert [(each["signal_name"], each["taken_by"]) for each in view.signals] == [("approved", "approved")]


@on_every_store
def test_a_signal_in_the_transaction_of_a_handler_commits_with_its_writes(shop):
    def approves(ctx: Context):
        with ctx.transaction() as connection:
            connection.execute(sa.text(INSERT), {"id": ctx.attempt})
            shop.client.signal(waiting, "go", ctx.attempt, connection=connection)
            if ctx.attempt == 1:
                raise OSError

    waiting = shop.submit(waits)
    shop.submit(approves, handler={"retry": Retry(attempts=2)})
    assert sorted(shop.run()) == ["retry", "sleep"]
    assert not shop.client.get(waiting).signals
    assert (shop.run(DAY), shop.run()) == (["succeeded"], ["succeeded"])
    assert (shop.client.wait(waiting, 0), shop.user_store.charges()) == (2, [2])


@on_every_store
def test_signals_can_come_early_twice_and_in_a_transaction_and_each_is_taken_once(shop):
    def collects(ctx: Context):
        return [[*ctx.wait_for(["a", "b"], name=f"wait {n}")] for n in range(3)]

    job, signal = shop.submit(collects), shop.client.signal
    assert [signal(job, "b", 1, key="first").duplicate for _ in range(2)] == [False, True]
    with pytest.raises(Conflict):
        signal(job, "b", 2, key="first")
    signal(job, "a", 2)
    assert shop.run() == ["sleep"]
    assert signal(f"{job.id}@{shop.client.get(job).runs[0]['scheduled_for']}", "b", 1, key="first").duplicate
    with shop.user_store.engine.connect() as connection:
        signal(job, "a", 0, connection=connection)
        connection.rollback()
        signal(job, "other")
        assert shop.run(400 * DAY) == []
        signal(job, "a", 3, connection=connection)
        connection.commit()
    assert (shop.run(), shop.client.wait(job, 0)) == (["succeeded"], [["b", 1], ["a", 2], ["a", 3]])
    with pytest.raises(Refused, match="has ended"):
        signal(job, "a")
    assert signal(job, "b", 1, key="first").duplicate
    with pytest.raises(NotFound):
        signal("nobody", "a")


@pytest.mark.tier("long")
@on(POSTGRES)
def test_a_resume_reads_a_thousand_steps_in_one_go(shop, monkeypatch):
    def long(ctx: Context):
        total = sum(ctx.step(f"step {n}", int, n) for n in range(1000))
        return total + ctx.wait_for("go")

    job = shop.submit(long)
    assert shop.run() == ["sleep"]
    shop.client.signal(job, "go", 500)
    read, steps_of = [], shop.user_store.store.steps_of
    monkeypatch.setattr(
        type(shop.user_store.store), "steps_of", lambda _, key, name=None: read.append(name) or steps_of(key, name)
    )
    assert (shop.run(), shop.client.wait(job, 0), read) == (["succeeded"], 500_000, [None, "go"])


@on(POSTGRES)
def test_the_open_transaction_of_a_signal_holds_up_no_run_and_its_commit_wakes_it(shop):
    job = shop.submit(waits)
    with shop.user_store.engine.begin() as connection, ThreadPoolExecutor(1) as thread:
        assert connection.scalar(sa.text("select rota.signal(:job, 'go', '7', key => 'k')"), {"job": job.id})
        assert thread.submit(shop.run).result(BOUND) == ["sleep"]
    assert shop.client.signal(job, "go", 7, key="k").duplicate
    assert (shop.run(), shop.client.wait(job, 0)) == (["succeeded"], 7)
    with pytest.raises(sa.exc.DBAPIError, match="has ended"):
        shop.user_store.sql(f"select rota.signal('{job.id}', 'go')")


@on_every_store
def test_a_timeout_is_decided_once_and_a_later_signal_stays_for_the_next_wait(shop):
    def twice(ctx: Context):
        first = waits(ctx)
        ctx.sleep("rest", 60)
        return [first, ctx.wait_for("go", name="again")]

    job = shop.submit(twice)
    assert shop.run() == ["sleep"]
    shop.cluster.testbed.pass_time(3 * DAY + 1)
    shop.client.signal(job, "go", "now")
    assert (shop.run(), shop.run(61), shop.client.wait(job, 0)) == (["sleep"], ["succeeded"], ["late", "now"])


@on_every_store
def test_a_wait_that_a_deploy_has_removed_wakes_no_run_and_keeps_its_end_for_a_rollback(shop):
    def changes(ctx: Context):
        return code[-1](ctx)

    code = [waits]
    job = shop.submit(changes)
    assert shop.run() == ["sleep"]
    code.append(lambda ctx: ctx.sleep("rest", "1d"))
    assert shop.run(3 * DAY + 1) == ["dead"]
    shop.client.redrive(job, still_wanted=True)
    assert shop.run() == ["sleep"]
    assert [each.code for each in shop.client.explain(job) if each.code == "waits_for_signal"] == []
    assert list(shop.client.runs(awaits="go")) == []
    shop.client.signal(job, "go", "now")
    assert shop.run() == []
    code.pop()
    assert shop.run(DAY + 1) == ["dead"]  # the old code lacks the sleep
    shop.client.redrive(job, still_wanted=True)
    assert (shop.run(), shop.client.wait(job, 0)) == (["succeeded"], "late")


@on_every_store
def test_a_sleeping_run_has_no_slot_and_a_cancel_ends_it_at_once(shop):
    first = shop.submit(waits, handler={"limit": Limit("one", running=1)})
    second = shop.client.submit(shop.app.handlers["waits"].call())
    assert [*shop.run(), *shop.run(2)] == ["sleep"] * 2
    assert shop.client.cancel(first).runs == shop.client.cancel(state="sleeping", handler="waits").runs == 1
    assert [shop.client.get(job).state for job in (first, second)] == ["cancelled"] * 2


@on_every_store
def test_a_pause_stops_a_run_that_wakes_but_not_one_that_was_triggered_during_it(shop):
    job = shop.submit(waits, every("30d"))
    shop.client.trigger(job)
    assert [*shop.run(), *shop.run()] == ["sleep"]
    shop.client.pause(job)
    shop.client.trigger(job)
    assert [*shop.run(), *shop.run()] == ["sleep"]
    earlier, later = sorted(run["scheduled_for"] for run in shop.client.get(job).runs)
    for tick in (earlier, later):
        shop.client.signal(f"{job.id}@{tick}", "go")
    assert [*shop.run(), *shop.run()] == ["succeeded"]
    assert [run["scheduled_for"] for run in shop.client.get(job).runs] == [earlier]
    shop.client.resume(job)
    assert [*shop.run(2), *shop.run(2)] == ["succeeded"]


@on_every_store
def test_the_signal_of_a_job_that_has_no_run_yet_is_shown(shop):
    job = shop.submit(waits, after("1h"))
    shop.client.signal(job, "go", 7)
    assert [each["value"] for each in shop.client.get(job).signals] == [7]


@on_every_store
def test_the_signal_of_a_schedule_names_its_run(shop):
    job = shop.submit(waits, every("1h"), name="hourly")
    assert shop.run(3601) == ["sleep"]
    shop.client.trigger(job)
    assert [*shop.run(), *shop.run()] == ["sleep"]
    with pytest.raises(Refused, match="JOB@TIME"):
        shop.client.signal("hourly", "go")
    with pytest.raises(NotFound):
        shop.client.signal("hourly@2001-01-01T00:00:00Z", "go")
    shop.client.signal(f"hourly@{shop.client.get(job).runs[0]['scheduled_for']}", "go")
    assert (shop.run(), len(shop.client.get(job).runs)) == (["succeeded"], 1)


@on_every_store
def test_each_step_renews_the_attempts_and_a_redrive_continues_or_repeats(shop):
    def fails_once(ctx: Context, n):
        ctx.write("delete from charge where id = :id", {"id": n})
        shop.charge(ctx, n)
        if shop.calls.count(n) == 1 or n == 3:
            raise KeyError(n)

    def flaky(ctx: Context):
        for n in range(4):
            ctx.step(f"step {n}", fails_once, ctx, n)

    job = shop.submit(flaky, handler={"retry": Retry(attempts=2, base=1, cap=1)})
    assert [end for _ in range(5) for end in shop.run(5)] == [*["retry"] * 4, "dead"]
    assert shop.user_store.charges() == [0, 1, 2]
    shop.calls[:] = [1, 2]
    assert "no stored step 'step 4'" in str(shop.client.redrive(job, from_step="step 4").left)
    shop.client.redrive(job)
    assert ([*shop.run(), *shop.run(5)], shop.calls) == (["retry", "dead"], [1, 2, 3, 3])
    shop.client.redrive(job, from_step="step 1", still_wanted=True)
    assert (shop.run(), shop.calls[4:]) == (["retry"], [1, 2, 3])


@on_every_store
@pytest.mark.parametrize("awaited", [False, True], ids=["def", "async def"])
def test_a_transaction_and_the_jobs_of_a_step_commit_with_its_result_or_not_at_all(shop, awaited):
    later = shop.app.handler(name="later")(lambda: None).call()

    def after_block(ctx, n):
        ctx.follow(later, after("1d"))
        if n == 2:
            raise KeyError
        return ctx.idempotency_key

    def pay(ctx, n):
        with ctx.transaction() as connection:
            connection.execute(sa.text(INSERT), {"id": n})
        return after_block(ctx, n)

    async def apay(ctx, n):
        async with ctx.transaction() as connection:
            await connection.execute(sa.text(INSERT), {"id": n})
        return after_block(ctx, n)

    async def pays(ctx: Context):
        await asyncio.gather(ctx.astep("b", apay if awaited else pay, ctx, 2), return_exceptions=True)
        return [await ctx.astep("a", apay if awaited else pay, ctx, 1), ctx.idempotency_key]

    job = shop.submit(pays)
    assert shop.run() == ["succeeded"]
    of_step, of_run = shop.client.wait(job, 0)
    assert (of_step, shop.user_store.charges(), len(list(shop.client.jobs()))) == (f"{of_run}/a", [1], 1)


@on_every_store
def test_a_step_whose_answer_is_lost_is_not_written_twice(shop):
    def commit_without_answer(*args):
        monkeypatch.undo()
        step_commits.commit(*args)
        return Failure(Unreachable("the answer is lost"), away=True)

    job = shop.submit(lambda ctx: ctx.step("pay", shop.charge, ctx, 1), handler={"name": "pays"})
    monkeypatch = pytest.MonkeyPatch()
    monkeypatch.setattr(step_commits, "commit", commit_without_answer)
    assert (shop.run(), shop.client.wait(job, 0), shop.user_store.charges()) == (["succeeded"], 1, [1])


@on_every_store
@pytest.mark.parametrize("call", [lambda shop, ctx: ctx.step("pay", shop.charge, ctx, 1), lambda _, ctx: waits(ctx)])
def test_an_attempt_that_has_lost_its_run_stores_no_step(shop, call):
    job = shop.submit(lambda ctx: call(shop, ctx), handler={"name": "pays"})
    (attempt,) = shop.begin()
    shop.client.run(shop.user_store.store.settle([attempt.end("release")]))
    assert isinstance(shop.call(attempt)[1], Superseded)
    assert (shop.client.get(job).steps, shop.user_store.charges()) == ([], [])


@on_servers
def test_the_failed_write_of_one_step_harms_no_other_in_its_group(shop):
    def pays(ctx: Context):
        for step in range(3):
            n = 7 if step == 1 and int(ctx.job_id[-1], 16) % 2 else int(ctx.job_id[-6:], 16) * 4 + step
            ctx.step(str(step), shop.charge, ctx, n)

    shop.submit(pays)
    shop.client.submit_many([shop.app.handlers["pays"].call()] * 15)
    shop.user_store.sql("insert into charge (id) values (7)")
    attempts = shop.begin()
    with ThreadPoolExecutor(16) as threads:
        errors = [error for _, error in threads.map(shop.call, attempts)]
    odd = [bool(int(attempt.run.key.job_id[-1], 16) % 2) for attempt in attempts]
    assert [isinstance(error, sa.exc.IntegrityError) for error in errors] == odd
    assert len(shop.user_store.charges()) == 1 + 3 * 16 - 2 * sum(odd)


@on_every_store
def test_steps_and_signals_leave_with_the_history_but_not_before(shop):
    ended, asleep = shop.submit(waits), shop.submit(lambda ctx: ctx.wait_for("never"), handler={"name": "for_ever"})
    for job in (ended, asleep):
        shop.client.signal(job, "go")
    assert sorted(shop.run()) == ["sleep", "succeeded"]
    counts = []
    for days in (2, 30):
        shop.cluster.testbed.pass_time(days * DAY)
        shop.cluster.run_housekeeping()
        prefix = "rota." if shop.user_store.engine.name == "postgresql" else "rota_"
        counts += [shop.user_store.sql(f"select count(*) from {prefix}{table}")[0] for table in ("step", "signal")]
    assert counts == [2, 2, 1, 1]


@on(POSTGRES)
def test_the_limits_in_sql_are_those_in_python(shop):
    (source,) = shop.user_store.sql(
        "select string_agg(prosrc, ' ') from pg_proc where proname in ('signal', 'store_signal')"
    )
    assert f">= {rules.MOST_SIGNALS} then" in source
    assert f"% {rules.RECOUNT} = 0" in source
    assert f"> {rules.VALUE_LIMIT} then" in source


@on_every_store
@pytest.mark.parametrize("first", ["step", "wait"])
def test_steps_side_by_side_return_in_the_order_of_a_resume_although_an_answer_is_late(shop, monkeypatch, first):
    orders, stored = [], threading.Event()
    store, request = step_commits.StepCommits.store, Pools.request

    def delay():
        stored.set()
        time.sleep(0.2)

    def late_store(self, attempt, end):
        new = store(self, attempt, end)
        if end.reason == "early":
            delay()
        return new

    def late_request(self, attempt, txn, *, awaited):
        answer = yield from request(self, attempt, txn, awaited=awaited)
        if getattr(answer, "step_name", None) == "early":
            yield asyncio.to_thread(delay)
        return answer

    async def races(ctx: Context):
        async def note(name, step):
            await step
            order.append(name)

        orders.append(order := [])
        early = ctx.astep("early", int) if first == "step" else ctx.asleep("early", 0)
        await asyncio.gather(note("late", ctx.astep("late", lambda: stored.wait(BOUND))), note("early", early))
        await ctx.asleep("rest", 60)

    monkeypatch.setattr(step_commits.StepCommits, "store", late_store)
    monkeypatch.setattr(Pools, "request", late_request)
    shop.submit(races)
    assert (shop.run(), shop.run(61), orders) == (["sleep"], ["succeeded"], [["early", "late"]] * 2)


@on_every_store
def test_after_a_timeout_explain_offers_the_redrive_that_waits_again(shop):
    job = shop.submit(lambda ctx: ctx.wait_for("go", timeout=60, name="the answer"), handler={"name": "asks"})
    waiter = shop.submit(waits, needs=[job])
    assert (shop.run(), shop.run(61)) == (["sleep"], ["dead"])
    for target in (job, waiter):
        (remedy,) = (each.remedy for each in shop.client.explain(target) if each.code.startswith("dead"))
        assert shlex.split(remedy)[3:] == ["--from-step=the answer"]


@on_every_store
def test_a_backfill_of_a_cancelled_tick_waits_anew_and_repeats_no_write(shop):
    def pays(ctx: Context):
        return [ctx.step("pay", shop.charge, ctx, 1), waits(ctx)]

    job = shop.submit(pays, every("30d"))
    assert shop.run(30 * DAY) == ["sleep"]
    view = shop.client.get(job)
    tick = view.runs[0]["scheduled_for"]
    shop.client.cancel(f"{job.id}@{tick}")
    assert len(shop.client.backfill(job, tick, tick, still_wanted=True).runs) == 1
    assert [*shop.run(), *shop.run()] == ["sleep"]
    assert shop.client.get(job).steps[-1]["until"] > view.steps[-1]["until"]
    assert (shop.run(3 * DAY + 1), shop.calls) == (["succeeded"], [1])


@on_every_store
def test_a_sleeping_run_makes_its_schedule_skip_ticks_also_during_a_backfill(shop):
    job = shop.submit(waits, every("1h", overlap="skip"))
    assert shop.run(3 * 3600 - 100) == ["sleep"]  # the second tick, which came nearly an hour ago
    missed = shop.client.get(job).history[0]["scheduled_for"]
    assert len(shop.client.backfill(job, missed, missed).runs) == 1
    assert shop.run(200) == []
    assert len(shop.client.get(job).runs) == 2


@on_every_store
def test_retry_for_counts_from_the_attempt_that_ends_a_wait(shop):
    def fails(ctx: Context):
        waits(ctx)
        raise KeyError

    job = shop.submit(fails, handler={"retry": Retry(attempts=9, base=1, cap=1, retry_for="1h")})
    assert shop.run() == ["sleep"]
    shop.client.pause(job)
    shop.client.signal(job, "go")
    assert shop.run(DAY) == []
    shop.client.resume(job)
    assert [*shop.run(), *shop.run(5), *shop.run(5)][:2] == ["retry", "retry"]
    assert shop.run(3600) == ["dead"]


@on_every_store
def test_a_wait_that_ends_without_a_sleep_renews_the_attempts_and_ends_expires(shop):
    def fails(ctx: Context):
        if shop.calls:
            waits(ctx)
        shop.calls.append(1)
        raise KeyError

    job = shop.submit(fails, handler={"retry": Retry(attempts=2, base=1, cap=1)}, expires="1h")
    shop.client.signal(job, "go")
    assert (shop.run(), shop.run(5), shop.run(DAY)) == (["retry"], ["retry"], ["dead"])


@on_every_store
@pytest.mark.parametrize("size", [1, 40])
def test_a_batch_shows_its_sleeping_members_and_cancels_them(shop, size):
    member = shop.app.handler(waits).call()
    job = shop.submit(lambda: None, handler={"name": "sums"}, needs=[member] * size)
    assert shop.run() == ["sleep"] * size
    needs = shop.client.get(job).needs
    assert (needs["states"], needs["left"]) == ({"sleeping": size}, size)
    assert [len(list(shop.client.members(job, state=state))) for state in ("sleeping", "retrying")] == [size, 0]
    shop.client.cancel(job, members=True)
    assert {each.state for each in shop.client.members(job)} == {"cancelled"}


@on(POSTGRES)
def test_the_worker_logs_a_sleep_as_a_sleep(shop, caplog):
    shop.submit(waits)
    (attempt,) = shop.begin()
    with caplog.at_level("INFO"):
        log_attempt(attempt, shop.worker.end(attempt, *shop.call(attempt)))
    assert caplog.messages[-1].endswith("attempt 1: sleep: its handler waits for signal 'go'")


@on(POSTGRES)
@pytest.mark.parametrize("level", ["REPEATABLE READ", "SERIALIZABLE"])
def test_a_signal_fails_the_commit_of_a_snapshot_that_is_older_than_the_sleep(shop, level):
    job = shop.submit(waits)
    (attempt,) = shop.begin()
    with shop.user_store.engine.connect().execution_options(isolation_level=level) as connection:
        shop.client.signal(job, "go", connection=connection)
        assert shop.worker.end(attempt, *shop.call(attempt)).sleeps
        with pytest.raises(sa.exc.OperationalError, match="could not serialize"):
            connection.commit()
    assert shop.client.get(job).signals == []


@on_every_store
def test_a_stored_error_survives_a_sleep_and_marks_the_run_for_newer_workers(shop):
    def declines(ctx):
        shop.charge(ctx, 1)
        raise KeyError("Łódź")

    def pays(ctx: Context):
        for turn in range(2):
            with suppress(KeyError):
                ctx.step("x" * 200, declines, ctx)
            ctx.sleep(f"rest {turn}", 60)
        return ctx.step("wallet", shop.charge, ctx, 2)

    job = shop.submit(pays, timeout=30)
    assert (shop.run(), shop.client.get(job).runs[0]["policy"]) == (["sleep"], {"timeout": 30})
    assert (shop.run(61), shop.run(61), shop.calls, shop.user_store.charges()) == (
        ["sleep"],
        ["succeeded"],
        [1, 1, 2],
        [2],
    )
    assert [each["error"] for each in shop.client.get(job).steps] == ["KeyError: 'Łódź'", None] * 2 + [None]


@on_every_store
@pytest.mark.parametrize("portions", [False, True])
def test_each_step_has_its_own_checkpoint(shop, portions):
    def export(ctx, first):
        for n in range(ctx.last_checkpoint or first, first + 3):
            if n == 11 and "failed" not in shop.calls:
                shop.calls.append("failed")
                raise KeyError
            with ctx.transaction(checkpoint=n + 1) if portions else nullcontext():
                shop.charge(ctx, n) if portions else (shop.calls.append(n), ctx.checkpoint(n + 1))

    shop.submit(lambda ctx: [ctx.step(str(n), export, ctx, n) for n in (20, 10)], handler={"name": "exports"})
    assert (shop.run(), shop.run(5), shop.calls) == (["retry"], ["succeeded"], [20, 21, 22, 10, "failed", 11, 12])
    assert shop.user_store.charges() == [10, 11, 12, 20, 21, 22] * portions


@on_every_store
def test_a_redrive_from_a_step_keeps_its_checkpoint_until_it_has_a_result(shop):
    def mail(ctx):
        for n in range(ctx.last_checkpoint or 0, 3):
            if n == 2 and "failed" not in shop.calls:
                shop.calls.append("failed")
                raise KeyError
            shop.calls.append(n)
            ctx.checkpoint(n + 1)

    def newsletter(ctx):
        try:
            ctx.step("mail", mail, ctx)
        except KeyError:
            ctx.sleep("pause", 0)
        raise NoRetry

    job = shop.submit(newsletter)
    assert shop.run() == ["dead"]
    for calls in ([0, 1, "failed", 2], [0, 1, "failed", 2, 0, 1, 2]):
        shop.client.redrive(job, from_step="mail", still_wanted=True)
        assert (shop.run(), shop.calls) == (["dead"], calls)


@on_every_store
def test_a_redrive_from_a_step_keeps_the_steps_beside_it_and_those_that_a_deploy_has_put_above_it(shop):
    async def pays(ctx: Context):
        if shop.calls:
            await ctx.astep("above", shop.calls.append, "above")
        await asyncio.gather(*(ctx.astep(name, shop.calls.append, name) for name in ("a", "beside")))
        await ctx.astep("below", shop.calls.append, "below")
        raise NoRetry

    job = shop.submit(pays)
    assert shop.run() == ["dead"]
    for step in (None, "a"):
        shop.client.redrive(job, from_step=step, still_wanted=True)
        assert shop.run() == ["dead"]
    assert shop.calls[3:] == ["above", "a", "below"]


@on_every_store
def test_the_loser_of_a_race_leaves_its_signal_and_the_earlier_signal_wins(shop):
    async def races(ctx: Context):
        seen = []
        for turn in range(3):
            tasks = [asyncio.create_task(ctx.await_for(each, name=f"{each} {turn}")) for each in "ab"]
            done, pending = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            seen += [task.result() for task in done]
            for task in pending:
                task.cancel()
        return seen

    job = shop.submit(races)
    for n, name in enumerate("ba"):
        shop.client.signal(job, name, n)
    assert shop.run() == ["sleep"]
    shop.client.signal(job, "b", 2)
    assert (shop.run(), shop.client.wait(job, 0)) == (["succeeded"], [0, 1, 2])


@on_every_store
@pytest.mark.parametrize("way", ["follow", "transaction", "submit", "another key"])
def test_a_successor_with_the_key_gets_the_unread_signals(shop, way):
    successor = shop.app.handler(waits).call()

    def chats(ctx: Context):
        shop.client.signal("chat", "go", "in the last step")
        with ctx.transaction() if way == "transaction" else nullcontext():
            submit = ctx.submit if way == "submit" else ctx.follow
            submit(successor, key="other" if way == "another key" else "chat", on_conflict="replace")

    shop.submit(chats, key="chat")
    assert [*shop.run(), *shop.run(2), *shop.run(2)] == ["succeeded", "sleep" if way == "another key" else "succeeded"]
    assert shop.client.wait("chat", 0) == (None if way == "another key" else "in the last step")


@on(POSTGRES)
def test_the_commit_of_a_signal_fails_if_its_run_has_ended_meanwhile(shop):
    job = shop.submit(lambda: None, handler={"name": "ends"})
    (attempt,) = shop.begin()
    with shop.user_store.engine.connect() as connection:
        shop.client.signal(job, "go", connection=connection)
        shop.worker.end(attempt, *shop.call(attempt))
        with pytest.raises(sa.exc.OperationalError, match="has ended before this commit") as refused:
            connection.commit()
    assert (type(translate(refused.value.orig)), shop.client.get(job).signals) == (Refused, [])


@on(POSTGRES)
def test_a_signal_from_a_replica_session_wakes_its_run(shop):
    job = shop.submit(waits)
    assert shop.run() == ["sleep"]
    with shop.user_store.engine.begin() as connection:
        connection.exec_driver_sql("set local session_replication_role = replica")
        shop.client.signal(job, "go", 7, connection=connection)
    assert (shop.run(), shop.client.wait(job, 0)) == (["succeeded"], 7)


@on_every_store
def test_a_run_whose_task_waits_for_a_lock_wakes_by_itself(shop):
    async def asks(ctx: Context):
        async def ask():
            async with asyncio.Semaphore(len(shop.calls)):
                await ctx.astep("ask", shop.calls.append, "asked")

        await asyncio.gather(ask(), ctx.await_for("go"))

    shop.submit(asks)
    assert shop.run() == ["sleep"]
    shop.calls.append("free")
    assert (shop.run(601), shop.run(DAY), shop.calls) == (["sleep"], [], ["free", "asked"])


@on_every_store
def test_a_wait_ends_during_the_backoff_of_a_step_beside_it(shop):
    @rota.step(retry=Retry(attempts=2, base="1d", cap="1d"))
    def charge():
        shop.calls.append("charge")
        raise KeyError

    async def pays(ctx: Context):
        async def remind():
            await ctx.astep("remind", shop.calls.append, await ctx.await_for("go"))

        await asyncio.gather(ctx.astep("charge", charge), remind(), ctx.await_for("never"))

    job = shop.submit(pays)
    assert shop.run() == ["sleep"]
    shop.client.signal(job, "go", "reminder")
    assert shop.run() == ["sleep"]
    assert (shop.run(DAY), shop.calls) == (["dead"], ["charge", "reminder", "charge"])


@on_every_store
def test_a_job_that_has_handed_over_takes_no_signal_and_its_successor_knows_the_keys(shop):
    successor = shop.app.handler(waits).call()

    def chats(ctx: Context):
        ctx.wait_for("go")
        ctx.step("hand over", lambda: ctx.follow(successor, key="chat", on_conflict="replace"))
        with pytest.raises(Refused, match="has ended"):
            shop.client.signal(ctx.job_id, "go")

    shop.submit(chats, key="chat")
    shop.client.signal("chat", "go", key="webhook")
    assert shop.run() == ["succeeded"]
    assert shop.client.signal("chat", "go", key="webhook").duplicate
    assert [*shop.run(2), *shop.run(2)] == ["sleep"]


@on_every_store
def test_a_backfilled_run_with_a_stored_error_does_not_expire(shop):
    def pays(ctx: Context):
        with suppress(ValueError):
            ctx.step("pay", int, "x")
        waits(ctx)

    job = shop.submit(pays, every("30d"), expires="20d")
    assert shop.run(30 * DAY) == ["sleep"]
    tick = shop.client.get(job).runs[0]["scheduled_for"]
    shop.client.cancel(f"{job.id}@{tick}")
    shop.client.backfill(job, tick, tick, still_wanted=True)
    assert shop.client.get(job).runs[0]["expires_at"] is None


@on_every_store
def test_a_block_that_a_thread_leaves_after_the_cancel_of_its_step_rolls_back(shop):
    inside, cancelled = threading.Event(), threading.Event()

    def writes(ctx):
        with ctx.transaction() as connection:
            connection.execute(sa.text(INSERT), {"id": 1})
            inside.set()
            assert cancelled.wait(BOUND)

    async def pays(ctx: Context):
        task = asyncio.create_task(ctx.astep("slow", asyncio.to_thread, writes, ctx))
        await asyncio.to_thread(inside.wait, BOUND)
        task.cancel()
        await asyncio.wait([task])
        cancelled.set()
        await ctx.astep("again", shop.charge, ctx, 1)  # the same row, which an open transaction would block

    shop.submit(pays)
    assert (shop.run(), shop.user_store.charges()) == (["succeeded"], [1])


@on(POSTGRES)
@pytest.mark.parametrize("code", ["23505", "55000", "40001", "57014", "08006"])
@pytest.mark.parametrize(("in_step", "how"), [(True, {}), (False, {"checkpoint": 1})])
def test_a_handler_can_act_on_a_constraint_that_fails_at_the_commit(shop, code, in_step, how):
    def book(ctx):
        with ctx.transaction(raw=True, **how) as connection:
            body = f"$$ begin raise 'sold out' using errcode = '{code}'; end $$"
            connection.execute("create temp table seat (n int)")
            connection.execute(f"create function pg_temp.no() returns trigger language plpgsql as {body}")
            when = "after insert on seat initially deferred for each row"
            connection.execute(f"create constraint trigger no {when} execute function pg_temp.no()")
            connection.execute("insert into seat values (1)")

    def flow(ctx: Context):
        try:
            return ctx.step("book", book, ctx) if in_step else book(ctx)
        except Exception as error:  # noqa: BLE001
            return ctx.step("refund", str, error)

    job = shop.submit(flow)
    assert shop.run() == ["succeeded"]
    assert "sold out" in shop.client.wait(job, 0)
