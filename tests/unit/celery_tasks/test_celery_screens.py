"""Screens show the tasks of Celery. These tests use messages that Celery itself has written."""

import json
from datetime import date

import pytest
from celery import Celery
from hypothesis import given
from hypothesis import strategies as st
from kombu import serialization
from rota.contrib.celery import messages
from rota.sched.model.edits import change_text
from rota.sched.model.hosted_tasks import Task, call_text, handler_text, is_editable, shown_args, task_of

NAME, ID, SECRET = "shop.tasks.send", "5b1f0c1e-7d55-4c0b-9d7e-2f6a3c9e8b41", "4242-secret"
CELERY = Celery("shop", set_as_current=False)


def stored(*args, serializer="json", task_id=ID, kwargs=None, **options):
    """The arguments of the job for a task with the parameter `card`."""
    headers, properties, body, _ = CELERY.amqp.as_task_v2(task_id, NAME, args, kwargs, **options)
    kind, encoding, text = serialization.dumps(body, serializer)
    sent = {"headers": headers, "properties": properties, "body": text}
    packed = messages.pack(sent | {"content-type": kind, "content-encoding": encoding}, ["card"])
    return json.loads(json.dumps(packed))


def row(args, handler="shop-tasks-send", **more):
    return {"handler": handler, "args": args, **more}


@pytest.mark.parametrize("orders", [{"orders": [["z", "aa"]]}, {}, {"orders": []}], ids=["0.6", "sorted by 0.6", "0.7"])
def test_a_task_that_0_6_has_stored_keeps_the_order_of_its_dicts(orders):
    args = {"card": [{"z": 1, "aa": 2}, {"b": 3, "aa": 4}], "_celery": {"positional": ["card"], **orders}}
    (card,) = messages.unpack(args, {}, []).args
    assert [next(iter(each)) for each in card] == ["z" if orders else "aa", "b" if orders == {"orders": []} else "aa"]


@pytest.mark.parametrize("serializer", ["json", "pickle"])
def test_a_task_has_the_name_and_the_id_of_celery(serializer):
    job = row(stored(1, serializer=serializer))
    assert task_of(job) == Task(NAME, ID)
    assert handler_text(job) == NAME
    assert handler_text(job | {"handler": "other"}) == f"other ({NAME})"


def test_other_jobs_stay_as_they_are():
    job = row({"a": {"b": {"c": [1]}}, "_own": 2}, "send")
    assert (task_of(job), handler_text(job), shown_args(job), is_editable(job)) == (Task(), "send", job["args"], True)


@pytest.mark.parametrize("value", [7, 1.5, None, True, "it's (a,)\n", (1,), [], {"z": (1, 2), "a": "é"}])
def test_arguments_have_their_names_unless_the_sender_hides_them(value):
    job = row(stored(value, kwargs={"to": "ann", "cc": value}))
    assert shown_args(job) == json.loads(json.dumps({"card": value, "to": "ann", "cc": value}))
    assert is_editable(job)


@pytest.mark.parametrize("serializer", ["json", "pickle"])
@pytest.mark.parametrize(
    ("texts", "shown"),
    [
        ({"argsrepr": "(<card>,)"}, "sent as (<card>,) {'pin': 1}"),
        ({"argsrepr": "('***',)", "kwargsrepr": {"pin": "*"}}, "sent as ('***',) {'pin': '*'}"),
        ({"kwargsrepr": "{}"}, f"sent as ('{SECRET}',) {{}}"),
        ({"argsrepr": "", "kwargsrepr": ""}, "hidden"),
    ],
)
def test_the_texts_of_the_sender_take_the_place_of_the_arguments(texts, shown, serializer):
    job = row(stored(SECRET, kwargs={"pin": 1}, serializer=serializer, **texts))
    assert shown_args(job) == call_text(job) == shown
    assert not is_editable(job)


@pytest.mark.parametrize("value", [date(2030, 1, 2), "x" * 2000 + SECRET, {"a": {"b": {"c": SECRET}}}])
def test_a_screen_shows_no_more_than_the_texts_of_celery(value):
    args = stored(value)
    assert shown_args(row(args)) == f"sent as {args['_celery']['headers']['argsrepr']} {{}}"


def test_the_arguments_of_next_steps_stay_out():
    job = row(stored(7, chain=[CELERY.signature(NAME, [SECRET], argsrepr="(<card>,)")]))
    assert (shown_args(job), call_text(job), is_editable(job)) == ({"card": 7}, "card=7", False)


def test_jobs_that_carry_a_task_hide_its_arguments_too():
    args, text = stored(SECRET, argsrepr="(<card>,)"), "sent as (<card>,) {}"
    revoked = row({"arguments": args, "reason": "revoked"}, "celery-revoked")
    failed = row({"dead": {"args": args, "attempts": 1}}, "celery-failed")
    assert shown_args(revoked) == {"arguments": text, "reason": "revoked"}
    assert shown_args(failed) == {"dead": {"args": text, "attempts": 1}}
    assert task_of(revoked) == task_of(failed) == Task(NAME, ID)
    assert not is_editable(revoked)
    assert not is_editable(failed)
    assert shown_args(row({"sealed": {"_celery": ["NDI0Mg=="]}})) == {"sealed": "serialized"}


@pytest.mark.parametrize(
    "record",
    [lambda old: {"changes": [{"from": None}, {"from": {"args": old}}]}, lambda old: {"lineage": [{"args": old}]}],
)
def test_a_changed_argument_does_not_have_its_old_text(record):
    plain, hidden = stored("old"), stored(SECRET, kwargs={"to": "ann"}, argsrepr="(<old>,)")
    assert shown_args(row(plain | {"card": "new"}, **record(plain))) == {"card": "new"}
    assert shown_args(row(hidden | {"card": "new"}, **record(hidden))) == "sent as {'to': 'ann'}, changed since: card"
    assert shown_args(row(hidden | {"to": "bob"}, **record(hidden))) == "sent as (<old>,), changed since: to"


@pytest.mark.parametrize(("before", "after"), [(SECRET, "new"), (1, True), (1, 1.0)])
def test_the_record_of_a_change_names_the_arguments_without_their_values(before, after):
    old = stored(before, argsrepr="(<card>,)")
    change = {"did": "changed", "by": "ann", "at": "noon", "from": {"args": old}, "to": {"args": old | {"card": after}}}
    assert change_text(change) == "changed by ann at noon, args card"


_NAMES = st.sampled_from(["_celery", "headers", "around", "body", "positional", "orders", "argsrepr", "task", "id"])
_VALUES = st.recursive(
    st.none() | st.integers() | _NAMES | st.just(r'{"headers": {"id": "\ud800"}}'),
    lambda each: st.lists(each, max_size=3) | st.dictionaries(_NAMES, each, max_size=4),
    max_leaves=8,
)


@pytest.mark.tier("rest")
@given(st.dictionaries(_NAMES, _VALUES) | _VALUES)
def test_an_envelope_of_any_form_can_be_shown(envelope):
    job = row({"_celery": envelope, "id": 1})
    assert f"{call_text(job)} {handler_text(job)} {task_of(job).id} {is_editable(job)}".encode()
