"""The JSON schemas of AMQP messages."""

import json
from contextlib import nullcontext

import pytest
from hypothesis import given
from hypothesis import strategies as st
from jsonschema import Draft202012Validator
from rota.sched.base.errors import NotFound, UsageError
from rota.sched.broker import work as message
from rota.sched.gateway import schemas
from rota.sched.handlers.signature import check_args
from rota.sched.model.attempts import Dispatch
from rota.sched.timing.schedule import after, cron, every, when_from_json

JOB = {"handler": "send_invoice"}
WORDS = {"type": "object", "properties": {"values": {"type": "array", "items": {"type": "string"}}}}


@pytest.mark.tier("rest")
@pytest.mark.parametrize("name", schemas.NAMES)
def test_every_schema_is_valid_and_named_after_its_file(name):
    schema = schemas.schema(name)
    Draft202012Validator.check_schema(schema)
    assert schema["title"] == name


def test_an_unknown_schema_is_rejected_with_the_existing_names():
    with pytest.raises(UsageError, match=r"no schema 'job\.submi': use one of job\.submit"):
        schemas.schema("job.submi")


@pytest.mark.parametrize(
    "when",
    [
        {"at": "2026-12-01T09:00:00+01:00"},
        {"after": 5},
        {"after": "5m"},
        {"cron": "0 2 * * *"},
        {"cron": "0 2 * * *", "tz": "Europe/Paris", "misfire": "run_latest", "overlap": "skip", "jitter": 30},
        {"cron": "0 2 * * *", "catchup_window": "1h", "catchup_limit": 3, "grace": 5, "dst_gap": "skip"},
        {"every": 30, "jitter": "5s"},
        {"every": 30, "overlap": "wait", "max_runs": 3},
        {"cron": "0 2 * * *", "overlap": "cancel_other", "max_runs": 1},
        {"at": "2026-12-01T09:00:00", "tz": "Europe/Paris"},
        {"every": "2w", "start": "2030-01-07 09:00 Europe/Paris"},
        {"every": 86400.0, "tz": "Europe/Paris", "local": "start"},
        {"every": 30, "start": "2026-12-01T09:00:00Z", "end": "2027-12-01T09:00:00+01:00"},
        {"cron": "0 2 * * *", "exclude": ["2026-12-25"], "end": "2027-12-01T09:00:00Z"},
        None,
    ],
)
def test_every_kind_of_schedule_is_valid_and_can_be_read(when):
    schemas.check("job.submit", {**JOB, "when": when})
    when_from_json(when)


@pytest.mark.parametrize(
    "when", [after("90s"), cron("0 2 * * *", tz="Asia/Tokyo", jitter=5), every(0.5, overlap="skip")]
)
def test_a_schedules_own_json_is_valid(when):
    schemas.check("job.submit", {**JOB, "when": when.to_json()})


@pytest.mark.parametrize(
    ("name", "value", "expected"),
    [
        ("job.submit", {}, "the message lacks 'handler': add it; see job.submit in Rota's AMQP reference"),
        ("job.submit", [], "the message is []: give an object"),
        ("job.submit", {"handler": "a b"}, "handler is 'a b': give text matching"),
        ("job.submit", {**JOB, "x": 1}, "the message has an unknown field 'x': use only handler, args"),
        ("job.submit", {**JOB, "args": [1]}, "args is [1]: give an object"),
        ("job.submit", {**JOB, "key": ""}, "key is '': give text of 1 or more characters"),
        ("job.submit", {**JOB, "when": 3}, "when is 3: give null or an object with just one of 'at', 'after', 'cron'"),
        ("job.submit", {**JOB, "when": {}}, "when is {}: give null or an object with just one of"),
        ("job.submit", {**JOB, "when": {"at": 1, "after": 2}}, "when is {'at': 1, 'after': 2}: give null or"),
        ("job.submit", {**JOB, "when": {"at": 5}}, "when.at is 5: give text (RFC 3339"),
        ("job.submit", {**JOB, "when": {"after": -1}}, "when.after is -1: give a number at least 0"),
        ("job.submit", {**JOB, "when": {"every": 0}}, "when.every is 0: give a number at least 0.1"),
        ("job.submit", {**JOB, "when": {"cron": "x", "zone": "y"}}, "when has an unknown field 'zone'"),
        ("job.submit", {**JOB, "when": {"cron": "x", "overlap": "y"}}, "when.overlap is 'y': give one of 'allow'"),
        ("job.cancel", {"id": 5}, "id is 5: give text"),
        ("job.cancel", {"id": "abcd", "running": 1}, "running is 1: give true or false"),
        ("job.redrive", {"runs": ["abcd", 3]}, "runs[1] is 3: give text"),
        ("job.redrive", {"queue": "q", "limit": 0}, "limit is 0: give a whole number at least 1"),
        ("answer", {"ok": False}, "the message lacks 'error': add it"),
        (
            "event",
            {"specversion": "0.3", "id": "i", "source": "s", "type": "run.dead"},
            "specversion is '0.3': give '1.0'",
        ),
    ],
)
def test_an_invalid_message_is_rejected_with_path_value_and_remedy(name, value, expected):
    with pytest.raises(UsageError) as caught:
        schemas.check(name, value)
    assert f"not a {name} message: {expected}" in str(caught.value).replace("not an ", "not a ")


def test_a_very_long_value_does_not_lead_to_a_very_long_error():
    with pytest.raises(UsageError) as caught:
        schemas.check("job.submit", {**JOB, "args": "x" * 100_000, "when": ["y" * 100_000]})
    assert len(str(caught.value)) < 500


class Watched(list):
    """A list that counts the reads of its items."""

    seen = 0

    def __iter__(self):
        for item in super().__iter__():
            self.seen += 1
            yield item

    def __getitem__(self, index):
        self.seen += 1
        return super().__getitem__(index)


@pytest.mark.parametrize(
    ("check", "expected"),
    [
        (
            lambda dates: schemas.check("job.submit", {**JOB, "when": {"cron": "x", "exclude": dates}}),
            "when.exclude is ",
        ),
        (lambda dates: schemas.check("job.update", {"id": "x", "set": {"exclude": dates}}), "set.exclude is "),
        (lambda values: check_args(WORDS, {"values": values}, "h"), r"values\[0\] is 1"),
    ],
    ids=["a choice", "a list", "arguments"],
)
def test_validation_stops_at_the_first_error(check, expected):
    """Otherwise, a command with 250,000 invalid dates would block a scheduler for ten seconds and use 0.9 GB."""
    values = Watched([1] * 5000)
    with pytest.raises(UsageError, match=expected):
        check(values)
    assert values.seen < 5


def test_every_kind_of_answer_is_valid():
    error = NotFound("no such job")
    for answer in (
        {"ok": True, "job_id": "x", "duplicate": False},
        {"ok": True, "job": True, "runs": 1, "asked": 0, "running": 0},
        {"ok": True, "runs": ["x@t"]},
        {"ok": False, "error": {"code": error.code, "message": str(error)}},
    ):
        schemas.check("answer", answer)


def test_the_work_message_matches_its_schema():
    job = "0199c1d2-7b31-7c0e-8000-000000000001"
    body = message.encode(Dispatch(7, job, "2026-11-30T02:00:00.000000Z", "q", "h", None))
    schemas.check("work", json.loads(body))


anything = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(max_size=5),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(st.sampled_from(["handler", "when", "at", "cron", "every", "runs", "id", "ok", "v"]), inner)
    ),
    max_leaves=8,
)


@given(st.sampled_from(schemas.NAMES), anything)
@pytest.mark.tier("rest")
def test_any_value_is_either_valid_or_a_usage_error(name, value):
    fits = Draft202012Validator(schemas.schema(name)).is_valid(value)
    with nullcontext() if fits else pytest.raises(UsageError):
        schemas.check(name, value)
