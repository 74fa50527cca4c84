"""Values of every supported type go through `call`, each store and `wait`, and come out as they went in."""

from __future__ import annotations

from contextlib import closing
from dataclasses import make_dataclass
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, IntEnum, StrEnum
from typing import Any, Literal, NamedTuple, TypedDict
from uuid import UUID

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from pydantic import BaseModel, create_model
from rota import App, Client, NoRetry, every
from rota.sched.handlers.handler import Handler
from rota.sched.store.conformance import Cluster
from rota.sched.store.conformance.sql import SqlTestbed
from rota.testing import Sandbox
from rota.workers.attempts.attempt import Attempt, DeliveredRun
from rota.workers.attempts.judge_attempt import judge

from tests.store.conformance.test_mariadb import testbed  # noqa: F401 - a fixture
from tests.store.conftest import PostgresTestbed


class Stack:
    """A client of a store, and the steps of a scheduler and a worker."""

    def __init__(self, cluster):
        self.app, self.client, self._cluster = App("mail"), Client(cluster.store), cluster
        self._scheduler, self._worker = cluster.join(), cluster.join("worker")

    def run_due(self):
        for begun in self._cluster.begin(self._worker, *self._cluster.claim(self._scheduler)):
            attempt = Attempt(
                DeliveredRun(None, None, begun.key, "mail", 0.0), begun, self.app.handlers[begun.handler], 0.0
            )
            try:
                value, error = attempt.handler.invoke(None, attempt.arguments()), None
            except NoRetry as raised:
                value, error = None, raised
            self._cluster.run(self._cluster.store.settle([judge(attempt, value, error, 0.5)]))


@pytest.fixture(
    scope="module",
    params=[
        "postgres",
        "mariadb",
        "sqlite",  # the sandbox has the same store
        "sandbox",
    ],
)
def stack(request, tmp_path_factory):
    if request.param == "sandbox":
        with Sandbox(App("mail")) as sandbox:
            yield sandbox
        return
    opened = {
        "postgres": lambda: PostgresTestbed(request.getfixturevalue("module_store_url")),
        "mariadb": lambda: request.getfixturevalue("testbed"),
        "sqlite": lambda: SqlTestbed(f"sqlite:///{tmp_path_factory.mktemp('values')}/jobs.db"),
    }[request.param]()
    with closing(opened), closing(Cluster(opened)) as cluster:
        found = Stack(cluster)
        with found.client:
            yield found


def echo_in(stack, annotation):
    """Registers a handler that returns its argument. Returns the handler, and the list of the values that it receives."""
    received = []

    def echo(a):
        received.append(a)
        if a == "die":
            raise NoRetry
        return a

    echo.__annotations__ = {"a": annotation, "return": annotation}
    stack.app.handlers["echo"] = Handler(echo, "mail")
    return stack.app.handlers["echo"], received


class Color(Enum):
    RED = "red"
    BLUE = 2


class Size(StrEnum):
    SMALL = "s"


class Level(IntEnum):
    HIGH = 9


TEXT = st.text(st.characters(exclude_characters="\0", exclude_categories=["Cs"]), max_size=8) | st.just(
    '\\"1e+16\\u0000'
)
TEXT = TEXT.filter(lambda text: text != "die")
INTS = st.integers() | st.integers(-(2**1023), 2**1023)
FLOATS = st.floats(allow_nan=False, allow_infinity=False).map(lambda number: number or 0.0)
OFFSETS = st.integers(-1439, 1439).map(lambda minutes: timezone(timedelta(minutes=minutes)))
JSON = st.recursive(
    st.none() | st.booleans() | INTS | FLOATS | TEXT,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(TEXT, inner, max_size=3),
    max_leaves=5,
)
KEYS = {str: TEXT, int: st.integers(), UUID: st.uuids(), date: st.dates(), Size: st.sampled_from(Size)}
SIMPLE = {
    **KEYS,
    int: INTS,
    float: FLOATS,
    bool: st.booleans(),
    Any: JSON,
    time: st.times(timezones=st.none() | OFFSETS),
    datetime: st.datetimes(datetime(2, 1, 1), datetime(9998, 1, 1), timezones=OFFSETS),  # noqa: DTZ001
    timedelta: st.timedeltas(),
    Decimal: st.decimals(allow_nan=False, allow_infinity=False),
    Color: st.sampled_from(Color),
    Level: st.sampled_from(Level),
    Literal["a", 1]: st.sampled_from(["a", 1]),
    int | float | bool | str: INTS | FLOATS | st.booleans() | TEXT,
    Decimal | int | float: st.decimals(-9, 9, places=2) | INTS | FLOATS,
    date | UUID: st.dates() | st.uuids(),
}


@st.composite
def containers(draw, inner):
    """An annotation that contains others, with a strategy for its values."""
    (one, ones), (other, others), key = draw(inner), draw(inner), draw(st.sampled_from(list(KEYS)))
    record = draw(
        st.sampled_from(
            [
                lambda: make_dataclass("Record", [("second", one), ("id", other)]),
                lambda: NamedTuple("Record", [("second", one), ("id", other)]),
                lambda: TypedDict("Record", {"second": one, "id": other}),
                lambda: create_model("Record", second=(one, ...), id=(other, ...)),
                None,
            ]
        )
    )
    if record:
        kind = record()
        return kind, st.tuples(ones, others).map(lambda pair: kind(second=pair[0], id=pair[1]))
    return draw(st.sampled_from(collections(one, ones, other, others, key)))


def collections(one, ones, other, others, key):
    return [
        (list[one], st.lists(ones, max_size=3)),
        (tuple[one, ...], st.lists(ones, max_size=3).map(tuple)),
        (tuple[one, other], st.tuples(ones, others)),
        (dict[key, one], st.dictionaries(KEYS[key], ones, max_size=3)),
        (one | None, st.none() | ones),
    ]


KINDS = st.recursive(st.sampled_from(list(SIMPLE.items())), containers, max_leaves=4)


def anatomy(value):
    """All classes and contents of a value. Only the class of a time zone is left out."""
    if isinstance(value, dict):
        return dict, [(anatomy(key), anatomy(item)) for key, item in value.items()]
    if isinstance(value, list | tuple):
        return type(value), [anatomy(item) for item in value]
    if isinstance(value, BaseModel) or hasattr(value, "__dataclass_fields__"):
        return type(value), anatomy(vars(value))
    return type(value), value.isoformat() if isinstance(value, datetime | time) else repr(value)


def check_round_trip(stack, annotation, values):
    echo, received = echo_in(stack, annotation)
    jobs = stack.client.submit_many(echo.call(value) for value in values)
    stack.run_due()
    assert [anatomy(stack.client.wait(job, 0)) for job in jobs] == [anatomy(value) for value in values]
    assert len(received) == len(values)
    assert all(anatomy(value) in map(anatomy, received) for value in values)


@pytest.mark.tier("long")
@pytest.mark.parametrize("annotation", SIMPLE, ids=str)
@settings(max_examples=4)
@given(data=st.data())
def test_values_of_each_simple_type_come_out_as_they_went_in(stack, annotation, data):
    check_round_trip(stack, annotation, data.draw(st.lists(SIMPLE[annotation], min_size=4, max_size=4)))


@pytest.mark.tier("long")
@settings(max_examples=60)
@given(containers(KINDS).flatmap(lambda kind: st.tuples(st.just(kind[0]), kind[1])))
@example((Any, [1e16, -1.5e300, 1.7976931348623157e308, 5e-324, 1.0, 10**16, "1e+16"]))
def test_values_of_nested_types_come_out_as_they_went_in(stack, case):
    check_round_trip(stack, case[0], [case[1]])


def test_all_stores_keep_the_order_of_keys_and_drop_the_sign_of_zero(stack):
    echo, received = echo_in(stack, Any)
    job = stack.client.submit(echo.call({"é": -0.0, "zz": {"bb": 1, "c": 2}, "aaa": 3, "b": 4}))
    stack.run_due()
    (row,) = stack.client.get(job.id).history
    seen = {repr(each) for each in (*received, stack.client.wait(job, 0), row["args"]["a"], row["result"])}
    assert seen == {"{'é': 0.0, 'zz': {'bb': 1, 'c': 2}, 'aaa': 3, 'b': 4}"}


def test_a_large_float_stays_a_float_in_an_update_and_a_redrive(stack):
    echo, received = echo_in(stack, Any)
    dead = stack.client.submit(echo.call("die"))
    stack.run_due()
    stack.client.redrive(dead.id, args={"a": 1e22})
    stack.run_due()
    stack.client.update(stack.client.submit(echo.call(0)).id, args={"a": 1e16})
    stack.run_due()
    assert repr(received) == "['die', 1e+22, 1e+16]"


def test_a_declared_schedule_with_numbers_that_postgres_rewrites_is_stored_once(stack):
    echo, _ = echo_in(stack, Any)
    app = App("numbers")
    app.schedule("numbers", echo.call([1e16, -0.0]), every("1d"))
    assert [len(stack.client.apply(app)) for _ in range(2)] == [1, 0]
    stack.client.cancel("numbers")
