"""Submits with a `signal` or a `max_delay`, on every store."""

from contextlib import suppress
from functools import partial

import pytest
import sqlalchemy as sa
from rota import Conflict, Context, NoSignal, Refused, Retry, Submission, UsageError, after
from rota.sched.model.request import new_job
from rota.sched.store.common.submit import submit_jobs

from tests.store.steps import test_steps
from tests.store.steps.test_children import death, settle
from tests.store.stores import POSTGRES, on, on_every_store, on_servers

shop = test_steps.shop
on_two = on(POSTGRES, "sqlite")


@pytest.fixture
def say(shop):
    """Starts or signals a chat, whose runs take `shop.most` messages each."""

    def chat(ctx: Context):
        with suppress(NoSignal):
            for n in range(shop.most):
                ctx.step(f"reply {n}", reply, ctx.wait_for("message", name=f"message {n}", timeout=60))

    def reply(text):
        if text == "poison":
            raise KeyError
        shop.calls.append(text)

    def say(text, when=after(0), **options):  # noqa: B008
        options = {"key": "chat", "on_conflict": "keep", "signal": ("message", text), **options}
        return shop.client.submit(shop.app.handlers["chat"].call(), when, **options)

    shop.most = 1
    shop.client.cancel(shop.submit(chat, handler={"retry": Retry(attempts=1)}))
    return say


@on_every_store
def test_the_first_submit_starts_the_job_and_the_others_signal_it(shop, say):
    shop.most, first = 3, say("a")
    assert settle(shop) == ["sleep"]
    assert [(each.id, each.duplicate) for each in (first, say("b"), say("c"))] == [(first.id, n > 0) for n in range(3)]
    assert (settle(shop), shop.calls) == (["succeeded"], ["a", "b", "c"])


@on_every_store
@pytest.mark.parametrize("then", ["nothing", "another submit"])
def test_a_signal_that_its_job_has_not_taken_goes_to_the_next_in_its_order(shop, say, then):
    say("a")
    (attempt,) = shop.begin()
    outcome = shop.call(attempt)
    job = say("b")
    shop.client.signal(job, "message", "plain")
    say("c")
    shop.worker.end(attempt, *outcome)
    if then == "another submit":
        assert not say("d").duplicate
    settle(shop)
    assert shop.calls == ["a", "b", "c", "d"][: 3 + (then != "nothing")]


@on(POSTGRES)
@pytest.mark.parametrize("end", ["succeeds", "is cancelled"])
def test_a_signal_whose_job_ends_before_the_commit_starts_another(shop, say, end):
    first = say("a")
    with shop.user_store.engine.begin() as connection:
        assert say("b", connection=connection).id == first.id
        shop.client.cancel(first) if end == "is cancelled" else settle(shop)
    settle(shop)
    assert shop.calls == ["a", "b"][end == "is cancelled" :]


@on_servers
def test_a_rollback_undoes_both_and_an_open_transaction_does_not_block_the_scheduler(shop, say):
    say("a"), say("b")
    assert shop.run() == ["succeeded"]
    with shop.user_store.engine.connect() as connection:
        say("never", connection=connection)
        assert settle(shop) == []
        connection.rollback()
    assert (settle(shop), shop.calls) == (["succeeded"], ["a", "b"])


@on_every_store
def test_a_repeated_submit_is_known_by_its_signal_key_also_after_its_job(shop, say):
    first = say("a", signal_key="1")
    settle(shop)
    say("b", signal_key="2"), say("b", signal_key="2")
    settle(shop)
    assert (say("a", signal_key="1").id, settle(shop), shop.calls) == (first.id, [], ["a", "b"])
    with pytest.raises(Conflict, match="signal_key '1' belongs to another signal"):
        say("other", signal_key="1")
    assert not say("c", signal_key="1", key="other chat").duplicate


@on_every_store
def test_a_submit_whose_answer_was_lost_sends_one_signal(shop, say):
    say("a")
    job = new_job(shop.app.handlers["chat"].call(), after(0), key="chat", on_conflict="keep", signal=("message", "b"))
    for repeated in (False, True):
        shop.client.run(submit_jobs(shop.user_store.store, [job], repeated=repeated))
        settle(shop)
    assert shop.calls == ["a", "b"]


@on_two
def test_one_submit_can_have_several_signals(shop, say):
    call, shop.most = shop.app.handlers["chat"].call(), 9
    refs = shop.client.submit_many(
        Submission(call, key=key, on_conflict="keep", signal=("message", key)) for key in "aba"
    )
    settle(shop)
    assert (len({ref.id for ref in refs}), sorted(shop.calls)) == (2, ["a", "a", "b"])


@on_two
def test_the_signals_behind_one_that_kills_its_run_go_on(shop, say):
    shop.most, first = 9, say("poison")
    say("a")
    assert (settle(shop), shop.calls, shop.client.get(first).state) == (["dead", "sleep"], ["a"], "dead")


@on_two
def test_a_signal_that_its_handler_never_takes_ends_in_a_dead_run_that_has_it(shop, say):
    shop.most = 0
    say("a")
    assert settle(shop) == ["succeeded", "dead"]
    assert "was started for signal 'message'" in death(shop, "chat")
    shop.most = 1
    shop.client.redrive("chat")
    assert (settle(shop), shop.calls) == (["succeeded"], ["a"])


@on_two
def test_a_cancel_ends_a_job_with_its_signals_and_a_replacement_gets_them(shop, say):
    say("a", after(60)), say("b")
    shop.client.cancel("chat")
    assert settle(shop, 61) == []
    shop.most = 3
    say("c", after(60))
    say("d", after(60), on_conflict="replace")
    shop.client.submit(shop.app.handlers["chat"].call(), key="chat", on_conflict="replace")
    assert (settle(shop), shop.calls) == (["sleep"], ["c", "d"])


@on_every_store
def test_a_signal_that_follows_its_key_wakes_the_job_that_has_it_by_then(shop, say):
    say("a"), say("b")
    assert shop.run() == ["succeeded"]
    shop.client.submit(shop.app.handlers["chat"].call(), key="chat", on_conflict="keep")
    assert (shop.run(), settle(shop), shop.calls) == (["sleep"], ["succeeded"], ["a", "b"])


@on(POSTGRES)
def test_the_sql_function_has_the_same_rules(shop, say):
    def sql(text, key=None):
        with shop.user_store.engine.begin() as connection:
            call = (
                "select rota.start_or_signal('shop.chat', '{}', 'chat', 'message', to_jsonb(cast(:text as text)), :key)"
            )
            return str(connection.scalar(sa.text(call), {"text": text, "key": key}))

    first = sql("Łódź", "1")
    assert [sql("b"), say("c", signal_key="3").id, say("Łódź", signal_key="1").id, sql("c", "3")] == [first] * 4
    assert shop.run() == ["succeeded"]
    assert sql("d") != first
    assert (settle(shop), shop.calls, list(shop.client.jobs())) == (["succeeded"] * 3, ["Łódź", "b", "c", "d"], [])
    with pytest.raises(sa.exc.IntegrityError, match="belongs to another signal"):
        sql("other", "1")


@pytest.mark.parametrize(
    ("options", "why"),
    [
        ({"on_conflict": None}, 'give a key and on_conflict="keep"'),
        ({"signal": ("a", 1, 2)}, "give its name and its value"),
        ({"signal": ("a", (1, 2))}, "the value of signal 'a'"),
        ({"signal": None, "signal_key": "1"}, "give signal, too"),
        ({"needs": ["other"]}, "a job with needs"),
        ({"max_delay": 5}, 'give on_conflict="replace"'),
        ({"max_delay": 5, "on_conflict": "replace", "order_key": "o"}, "no order_key"),
        ({"max_delay": 5, "on_conflict": "replace", "expires": 60}, "give no expires"),
    ],
)
@on("sqlite")
def test_options_that_would_do_nothing_are_refused(say, options, why):
    with pytest.raises(UsageError, match=why):
        say("a", **options)


@pytest.fixture
def change(shop):
    def reindex(version: int = 0):
        shop.calls.append(version)

    def change(version, delay=5, most=60, **options):
        call = shop.app.handlers["reindex"].call(version)
        return shop.client.submit(call, after(delay), key="index", on_conflict="replace", max_delay=most, **options)

    shop.client.cancel(shop.submit(reindex))
    return change


@on_every_store
def test_a_job_runs_by_its_max_delay_and_then_a_new_series_begins(shop, change):
    first = shop.client.get(change(1, 3600)).job
    second = shop.client.get(change(2, 3600)).job
    assert (second["id"] != first["id"], second["scheduled_for"]) == (True, first["scheduled_for"])
    assert (shop.run(59), shop.run(2), shop.calls) == ([], ["succeeded"], [2])
    change(3, 3600)
    assert shop.run(30) == []
    change(4, 1)
    assert (shop.run(2), shop.calls) == (["succeeded"], [2, 4])


@on_every_store
@pytest.mark.parametrize("claimed", [False, True])
@pytest.mark.parametrize("own_transaction", [True, False])
def test_a_job_that_is_past_its_deadline_keeps_its_place_and_gets_the_latest_arguments(
    shop, change, claimed, own_transaction
):
    first = change(1, most=1e-6)
    shop.cluster.testbed.wake()
    messages = shop.cluster.claim(shop.scheduler) if claimed else []
    with shop.user_store.engine.begin() as connection:
        assert change(2, most=1e-6, connection=None if own_transaction else connection).id == first.id
    (attempt,) = [*map(shop.worker.begin, messages)] or shop.begin()
    assert change(3).id != first.id
    shop.worker.end(attempt, *shop.call(attempt))
    assert (shop.run(), shop.run(6), shop.calls) == ([], ["succeeded"], [2, 3])


@on_two
def test_a_job_that_another_waits_for_does_not_get_other_arguments(shop, change):
    first = change(1, most=1e-6)
    waiter = shop.client.submit(shop.app.handlers["reindex"].call(9), needs=[first])
    assert change(2, most=1e-6).id != first.id
    settle(shop)
    assert (shop.calls, shop.client.get(waiter).state) == ([2], "cancelled")


@on_two
def test_a_replacement_does_not_bring_back_the_signals_of_a_cancelled_job(shop, say):
    shop.client.cancel(say("cancelled"))
    say("new", on_conflict="replace")
    settle(shop)
    assert shop.calls == ["new"]


@on_two
def test_a_redrive_from_a_wait_gives_it_its_start_signal_again(shop, say):
    shop.most, job = 2, say("a", signal_key="first")
    say("poison")
    assert settle(shop) == ["dead"]
    shop.most = 1
    shop.client.redrive(job, from_step="message 0", still_wanted=True)
    settle(shop)
    assert (shop.calls, say("a", signal_key="first").duplicate) == (["a", "a"], True)


@on_two
def test_a_repeated_submit_does_not_bring_older_arguments_back(shop, change):
    change(1, most=1e-6)
    job = new_job(shop.app.handlers["reindex"].call(2), after(5), key="index", on_conflict="replace", max_delay=1e-6)
    for repeated in (False, True):
        shop.client.run(submit_jobs(shop.user_store.store, [job], repeated=repeated))
        repeated or change(3, most=1e-6)
    assert (shop.run(), shop.calls) == (["succeeded"], [3])


@on_two
def test_the_signals_of_a_job_that_expires_go_to_the_next(shop, say):
    say("a", expires=60)
    shop.cluster.testbed.pass_time(300)
    say("b")
    settle(shop)
    assert shop.calls == ["a", "b"]


@on_every_store
def test_a_replacement_loses_and_repeats_no_signal_that_the_job_has_taken(shop, say):
    shop.most, first = 2, say("a", on_conflict="replace")
    assert settle(shop) == ["sleep"]
    with pytest.raises(Refused, match="has taken signals of submits"):
        shop.client.submit(shop.app.handlers["chat"].call(), key="chat", on_conflict="replace")
    assert [say(text, on_conflict="replace", max_delay=5).id for text in "bc"] == [first.id] * 2
    assert (settle(shop), shop.calls) == (["succeeded", "sleep"], ["a", "b", "c"])


@on_every_store
@pytest.mark.parametrize("options", [{}, {"signal": None}])
def test_a_dead_job_that_has_taken_a_signal_can_be_redriven_after_a_replacing_submit(shop, say, options):
    first = say("poison")
    assert settle(shop) == ["dead"]
    assert say("b", on_conflict="replace", **options).id != first.id
    settle(shop), settle(shop, 61)
    assert len(shop.client.redrive(first)) == 1


@on_every_store
@pytest.mark.parametrize("in_step", [False, True])
def test_a_job_that_has_taken_a_signal_hands_over_to_its_successor(shop, in_step):
    def chat(ctx: Context):
        shop.calls.append(ctx.wait_for("message"))
        follow = partial(ctx.follow, shop.app.handlers["chat"].call(), key="chat", on_conflict="replace")
        ctx.step("hand over", lambda: follow() and None) if in_step else follow()

    shop.submit(chat, key="chat", on_conflict="keep", signal=("message", "a"))
    shop.client.signal("chat", "message", "b")
    assert (settle(shop), shop.calls) == (["succeeded", "succeeded", "sleep"], ["a", "b"])
