"""The work message that schedulers send to workers."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rota.sched.base.errors import UsageError
from rota.sched.broker.work import WorkItem, decode, encode
from rota.sched.model.attempts import Dispatch

JOB, TICK = "0199c1d2-7b31-7c0e-8000-000000000001", "2026-11-30T02:00:00.000000Z"
GOOD = {"v": 1, "job_id": JOB, "scheduled_for": TICK, "dispatch": 7, "handler": "h", "args": {}, "tenant": None}

text = st.text(st.characters(exclude_categories=["Cs"]))


@pytest.mark.tier("rest")
@given(st.integers(1, 2**63 - 1), text, st.none() | text)
def test_a_work_message_survives_encoding(number, handler, tenant):
    body = encode(Dispatch(number, JOB, TICK, "q", handler, tenant))
    assert decode(body) == [WorkItem(JOB, TICK, number, handler[:100], tenant and tenant[:100])]
    assert json.loads(body) == {**GOOD, "dispatch": number, "handler": handler, "args": None, "tenant": tenant}


@pytest.mark.parametrize("field", ["v", "job_id", "scheduled_for", "dispatch"])
def test_a_message_without_a_required_field_is_rejected(field):
    with pytest.raises(UsageError):
        decode(json.dumps({name: value for name, value in GOOD.items() if name != field}).encode())


@pytest.mark.parametrize(
    "change",
    [
        {"v": 2},
        {"v": 3},
        {"v": []},
        {"job_id": "x"},
        {"job_id": JOB.upper()},
        {"scheduled_for": "2026-11-30T02:00:00Z"},
        {"scheduled_for": "2026-13-30T02:00:00.000000Z"},
        {"dispatch": "7"},
        {"dispatch": True},
        {"dispatch": 0},
        {"dispatch": 1 << 63},
    ],
)
def test_a_field_of_the_wrong_type_or_format_is_rejected(change):
    with pytest.raises(UsageError):
        decode(json.dumps({**GOOD, **change}).encode())


@given(st.binary(max_size=50))
def test_bytes_that_are_not_a_message_are_a_usage_error(body):
    with pytest.raises(UsageError):
        decode(body)


def test_a_deeply_nested_message_is_a_usage_error():
    with pytest.raises(UsageError):
        decode(b"[" * 100_000)


def test_unknown_fields_are_ignored():
    assert decode(json.dumps({**GOOD, "later": 1}).encode())[0].dispatch == 7
