"""Requests are checked before any I/O, and submits are repeated safely."""

import contextlib
import hashlib
import json
from datetime import UTC, datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rota.sched.apps.app import App
from rota.sched.base.errors import Conflict, Unreachable, UsageError
from rota.sched.broker.messages import Delivery
from rota.sched.client import plans, redrive
from rota.sched.gateway import commands
from rota.sched.model.job import Call, JobRef, repetition
from rota.sched.model.request import Submission, args_text, new_job, new_jobs
from rota.sched.model.retry_and_policy import Retry
from rota.sched.store.transaction import Transaction
from rota.sched.timing.schedule import Once, after, at, cron, every

app = App("billing")


@app.handler(queue="mail")
def send(to: str, n: int = 0) -> None: ...


def a_job(**options):
    return new_job(send.call("a@b"), Once(), **options)


def test_a_job_takes_queue_and_arguments_from_its_call():
    job = a_job()
    assert (job.queue, job.handler, job.args) == ("mail", "send", '{"to":"a@b"}')


def test_a_queue_given_at_submit_overrides_the_handlers():
    assert a_job(queue="slow").queue == "slow"


def test_equal_requests_have_the_same_hash_but_different_job_ids():
    one, two = a_job(key="k"), a_job(key="k")
    assert one.id != two.id
    assert one.request == two.request


@pytest.mark.parametrize(
    ("call", "when", "options"),
    [
        (send.call("other"), Once(), {}),
        (send.call("a@b"), after(5), {}),
        (send.call("a@b"), at(datetime(2030, 1, 1, tzinfo=UTC)), {}),
        (send.call("a@b"), cron("0 2 * * *"), {}),
        (send.call("a@b"), Once(), {"queue": "slow"}),
        (send.call("a@b"), Once(), {"tenant": "t"}),
    ],
)
def test_different_requests_have_different_hashes(call, when, options):
    assert new_job(call, when, key="k", **options).request != a_job(key="k").request


def test_the_order_of_arguments_does_not_change_the_request():
    job = new_job(Call("send", {"b": {"y": 1e22, "x": "é"}, "a": 1}, "mail"), Once(), key="k")
    assert (
        job.request == hashlib.sha256('[["send","mail",null,{}],{"a":1,"b":{"x":"é","y":1e+22}}]'.encode()).hexdigest()
    )


@pytest.mark.parametrize(
    ("args", "message"),
    [
        ({"a": ["x", {"b": "nul\0"}]}, r"args\.a\[1\]\.b contains a NUL"),
        ({"a": "\ud800"}, r"args\.a contains a lone surrogate"),
        ({"a\0": 1}, "a key of args contains a NUL"),
        ({"a": float("nan")}, r"args\.a is nan"),
        ({"a": {1: 2}}, r"args\.a has the key 1"),
        ({"a": {1, 2}}, r"args\.a is \{1, 2\}, a set"),
        ({"a": 1 << 5000}, r"args\.a is a whole number of more than"),
        ({"a": "x" * 1_100_000}, "args have 11000.. bytes of JSON, the limit is 1048576: .* raise ROTA_MAX_ARGS"),
        ([1], "are not an object"),
    ],
)
def test_arguments_that_cannot_be_stored_are_rejected_with_their_path(args, message):
    with pytest.raises(UsageError, match=message):
        args_text(args)


def test_recursive_arguments_are_rejected():
    value: list = []
    value.append(value)
    with pytest.raises(UsageError, match="nested"):
        args_text({"a": value})


@pytest.mark.tier("rest")
@given(st.recursive(st.none() | st.booleans() | st.integers(-(2**70), 2**70) | st.text(), st.lists, max_leaves=20))
def test_any_json_value_is_either_accepted_or_a_usage_error(value):
    with contextlib.suppress(UsageError):
        args_text({"a": value})


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"key": ""}, "key is empty"),
        ({"key": "k" * 201}, "at most 200 characters"),
        ({"key": "a\0"}, "key contains a NUL"),
        ({"key": 7}, "key is 7: give text"),
        ({"queue": "no blanks"}, "queue 'no blanks' is not a name"),
        ({"tenant": "ö"}, "tenant 'ö' is not a name"),
        ({"name": "nightly"}, "runs once"),
        ({"expect": "26h"}, "expect 26h is for schedules, but this job runs once"),
        ({"kye": "k"}, "unknown option 'kye': use key, name"),
    ],
)
def test_an_invalid_option_is_rejected_by_name(options, message):
    with pytest.raises(UsageError, match=message):
        a_job(**options)


def test_a_schedule_has_a_name_or_a_key_but_not_both():
    assert new_job(send.call("x"), every(5), name="often").name == "often"
    with pytest.raises(UsageError, match="leave out the key"):
        new_job(send.call("x"), every(5), name="often", key="k")


def test_a_bare_function_is_rejected_with_the_call_to_write():
    with pytest.raises(UsageError, match=r"write submit\(send\.call\(\.\.\.\)\)"):
        new_job(send, Once())

    def plain() -> None: ...

    with pytest.raises(UsageError, match=r"submit\(plain\.call"):
        new_job(plain, Once())


def test_a_bare_datetime_is_rejected_with_a_hint_to_use_at():
    with pytest.raises(UsageError, match=r"give at\(\.\.\.\)"):
        new_job(send.call("x"), datetime(2030, 1, 1, tzinfo=UTC))


def test_submit_many_accepts_calls_pairs_and_submissions_and_numbers_an_invalid_item():
    jobs = new_jobs([send.call("a"), (send.call("b"), after(9)), Submission(send.call("c"), key="k")])
    assert [job.args for job in jobs] == ['{"to":"a"}', '{"to":"b"}', '{"to":"c"}']
    assert (jobs[1].when, jobs[2].key) == (after(9), "k")
    with pytest.raises(UsageError, match="item 1: "):
        new_jobs([send.call("a"), send])


class ScriptedStore:
    """Answers submits from a list, with transactions that run no statements. It records each call."""

    tenant = None

    def __init__(self, *answers):
        self.answers = list(answers)
        self.calls = []

    def submit(self, jobs, *, repeated=False, own_transaction=True):
        def queries():
            self.calls.append(([job.id for job in jobs], repeated, own_transaction))
            answer = self.answers.pop(0) if self.answers else None
            if isinstance(answer, Exception):
                raise answer
            return answer or [JobRef(job.id, duplicate=False) for job in jobs]
            yield

        return Transaction("submit", queries, use_indexes=True)


def run_plan(plan):
    """Runs a plan without waiting. Returns its result and its pauses."""
    step, pauses = plan.__next__, []
    while True:
        try:
            order = step()
        except StopIteration as done:
            return done.value, pauses
        try:
            if isinstance(order, float):
                pauses.append(order)
                outcome = None
            else:
                next(order[1].queries() if isinstance(order, tuple) else order.queries())
        except StopIteration as done:
            outcome = done.value
        except Unreachable as error:
            step = lambda error=error: plan.throw(error)  # noqa: E731
            continue
        step = lambda outcome=outcome: plan.send(outcome)  # noqa: E731


def test_a_submit_whose_answer_is_lost_is_repeated_with_the_same_id():
    store, job = ScriptedStore(Unreachable("x"), Unreachable("x")), a_job()
    refs, pauses = run_plan(plans.submitting(store, [job]))
    assert [ref.id for ref in refs] == [job.id]
    assert store.calls == [([job.id], False, True), ([job.id], True, True), ([job.id], True, True)]
    assert pauses == list(plans.PAUSES[:2])


def test_a_submit_gives_up_after_four_attempts():
    store = ScriptedStore(*[Unreachable("x")] * 4)
    with pytest.raises(Unreachable):
        run_plan(plans.submitting(store, [a_job()]))
    assert len(store.calls) == 4


def test_a_submit_in_the_callers_transaction_is_not_repeated():
    store = ScriptedStore(Unreachable("x"))
    with pytest.raises(Unreachable):
        run_plan(plans.submitting(store, [a_job()], connection=object()))
    assert [own_transaction for _, _, own_transaction in store.calls] == [False]


def test_many_jobs_are_submitted_in_portions_of_a_thousand():
    store = ScriptedStore()
    refs, _ = run_plan(plans.submitting(store, [a_job() for _ in range(2500)]))
    assert len(refs) == 2500
    assert [len(ids) for ids, _, _ in store.calls] == [1000, 1000, 500]


def test_a_conflict_names_the_key_the_job_and_a_remedy():
    job = a_job(key="k")
    store = ScriptedStore([repetition(job, "the-other", "another request", None, foreign=False)])
    with pytest.raises(Conflict, match=r"key 'k' belongs to job the-other.*use another job key"):
        run_plan(plans.submitting(store, [job]))


def test_a_redrive_needs_a_valid_choice_of_runs():
    with pytest.raises(UsageError, match="no dead runs selected"):
        redrive.dead_filter([])
    with pytest.raises(UsageError, match="cannot be combined"):
        redrive.dead_filter(["a@b"], queue="mail")
    with pytest.raises(UsageError, match="limit is 0"):
        redrive.dead_filter([], queue="mail", limit=0)
    with pytest.raises(UsageError, match="max_redrives is -1"):
        redrive.dead_filter([], everything=True, max_redrives=-1)
    with pytest.raises(UsageError, match="per_second is 0"):
        redrive.how_to_redrive("ann@here", None, 0)


class Props:
    def __init__(self, **given):
        self.message_id = self.type = self.headers = self.correlation_id = None
        self.reply_to = self.app_id = self.user_id = self.content_type = None
        vars(self).update(given)


def delivered(body, **properties):
    return Delivery(1, 1, "rota.submit", body, Props(**{"type": "job.submit", "message_id": "m1", **properties}), False)


def test_a_commands_message_id_is_its_default_key_and_the_sender_is_the_keys_scope():
    command = commands.read(delivered(b'{"handler": "send"}', user_id="web", app_id="shop"))
    assert (command.submission.options, command.scope) == ({"key": "m1"}, "web/shop")
    assert commands.read(delivered(b'{"handler": "send", "key": "mine"}')).submission.options == {"key": "mine"}


@pytest.mark.parametrize(
    ("body", "properties", "message"),
    [
        (b"\xff", {}, "not UTF-8 JSON"),
        (b'{"handler": "send", "args": {"a": NaN}}', {}, "NaN is not valid JSON"),
        (b"[" * 100_000, {}, "not UTF-8 JSON"),
        (b"[]", {}, "JSON list"),
        (b"{}", {}, "handler"),
        (b'{"handler": "send"}', {"message_id": None}, "no job key"),
        (b'{"handler": "send"}', {"type": "job.sumbit"}, "'job.sumbit' is not a command"),
        (b'{"handler": "send"}', {"reply_to": "rota.jobs"}, "a queue that RabbitMQ named"),
        (b'{"handler": "send", "when": {"at": "2030-01-01T00:00:00"}}', {}, "offset"),
        (b'{"handler": "send", "surprise": 1}', {}, "surprise"),
        pytest.param(b" " * 4_200_000, {}, "4200000 bytes", id="too long"),
        (b"{}", {"type": "job.cancel", "user_id": "web"}, "id"),
        (b"{}", {"type": "job.redrive", "user_id": "web"}, "no dead runs selected"),
    ],
)
def test_a_message_that_is_not_a_valid_command_is_rejected_with_a_reason(body, properties, message):
    with pytest.raises(UsageError, match=message):
        commands.read(delivered(body, **properties))


def test_jobs_of_a_batch_are_the_same_as_if_each_were_submitted_alone():
    later, one, two = after(5), send.call("a"), send.call("b")
    items = [Submission(one, key="k", tenant="t"), *(Submission(call) for call in (two, one, two))]
    items += [
        Submission(one, later),
        Submission(two, later),
        Submission(two, later, queue="slow"),
        Submission(one, later),
    ]
    jobs = new_jobs(items)
    assert [job[1:] for job in jobs] == [new_job(item.call, item.when, **item.options)[1:] for item in items]
    assert len({job.id for job in jobs}) == len(items)


ASCII = st.text(st.characters(min_codepoint=1, max_codepoint=127))


@given(st.dictionaries(ASCII, ASCII | st.integers() | st.booleans(), max_size=4))
def test_simple_arguments_have_the_same_text_as_all_others(args):
    assert args_text(args) == json.dumps(args, ensure_ascii=False, separators=(",", ":"))


def test_a_job_without_options_is_checked_and_built_like_one_with_options():
    assert a_job()[1:] == a_job(tenant=None)[1:]
    for handler, queue in (("a b", "mail"), ("send", "mail\n"), (["send"], "mail"), ("send", None)):
        with pytest.raises(UsageError, match=r"is not a name|has no queue"):
            new_job(Call(handler, {}, queue), Once())


def test_a_retry_with_some_numbers_has_the_hash_that_0_6_has_stored():
    job = new_job(Call("send", {}, "mail"), Once(), key="k", retry=Retry(attempts=3))
    assert job.request == "636356a05c2ffb61dadfda3395ac7b777e9de07671981abb69cf2ef0da6dbd90"
    assert job.policy.retry == {"attempts": 3}
