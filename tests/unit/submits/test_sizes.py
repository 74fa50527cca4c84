"""Every check of a size stops at its limit, and refuses nothing that fits."""

import json
from dataclasses import dataclass
from typing import Annotated, Any
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import BaseModel, BeforeValidator, PlainSerializer
from rota import App, Call, NoRetry, UsageError
from rota.sched.base.arguments import quoted
from rota.sched.base.least_size import least_size
from rota.sched.handlers.signature import by_name
from rota.sched.model.request import args_text, new_job
from rota.sched.timing.schedule import Once
from rota.workers.attempts import results
from rota.workers.commits import writes

app = App("sizes")


class Watched(list):
    """A list that may be read a few times."""

    reads = 0

    def __iter__(self):
        self.reads += 1
        if self.reads > 20:
            pytest.fail("the value is walked on")
        return super().__iter__()

    def __repr__(self):
        return repr([*self])


def repeated(levels=40):
    value = Watched(["x"])
    for _ in range(levels):
        value = [value, value]
    return value


class Unread(list):
    def __iter__(self):
        return (pytest.fail("the value is walked") for _ in range(1))


@dataclass
class Box:
    content: Any


class Model(BaseModel):
    content: Any


class Packed(BaseModel):
    zeros: Annotated[Any, PlainSerializer(len), BeforeValidator(lambda n: bytes(n) if type(n) is int else n)]


@app.handler
def take(anything=None, numbers: list[int] = (), ids: list[UUID] = (), box: Box = None, model: Model = None): ...


@app.handler
def give() -> Box: ...


def refused_result(returns, value):
    with pytest.raises(NoRetry) as refused:
        results.stored(returns, value)
    raise UsageError(str(refused.value))


WAYS = {
    "no annotation": take.call,
    "plain annotation": lambda value: take.call(numbers=value),
    "converted annotation": lambda value: take.call(ids=value),
    "tuple": lambda value: take.call(ids=(value,)),
    "dataclass": lambda value: take.call(box=Box(value)),
    "model": lambda value: take.call(model=Model(content=value)),
    "call by name": lambda value: new_job(Call("take", {"a": {"b": value}}, "mail"), Once()),
    "update": lambda value: by_name({"a": value}),
    "generator": lambda value: by_name({"a": (value for _ in range(1))}),
    "meta": lambda value: new_job(take.call(), Once(), meta={"a": value}),
    "result": lambda value: refused_result(take.returns, value),
    "annotated result": lambda value: refused_result(give.returns, Box(value)),
    "checkpoint": results.checkpoint,
    "write": lambda value: writes.of_text("insert into t values (:a)", {"a": value}, "postgresql"),
}


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("make", [lambda: repeated(22), lambda: Unread([1] * 2_200_000)], ids=["repeated", "long"])
def test_a_value_far_above_its_limit_is_refused_unread(way, make):
    with pytest.raises(UsageError, match=r"bytes (of JSON )?or more|more than \d+ bytes|bytes of writes"):
        WAYS[way](make())


def test_an_endless_generator_is_read_only_up_to_the_limit():
    texts = iter(["x" * 1000] * 5000)
    with pytest.raises(UsageError, match="args has more than 2097152 bytes of JSON"):
        by_name({"a": [texts]})
    assert len(list(texts)) > 2500


def test_a_short_generator_keeps_its_items():
    assert by_name({"a": (iter([n]) for n in range(2))}) == {"a": [[0], [1]]}


def test_many_long_texts_are_not_all_written():
    with pytest.raises(UsageError, match=r"args have 2\d{6} bytes of JSON or more"):
        args_text(dict.fromkeys(map(str, range(100)), "x" * 500_000))


def test_a_message_does_not_print_a_huge_value():
    assert quoted(repeated()) == "a very large list"


def test_the_setting_also_counts_for_a_call(monkeypatch):
    monkeypatch.setenv("ROTA_MAX_ARGS", "4MiB")
    assert len(args_text(take.call(["x" * 4_000_000]).args)) > 4_000_000
    with pytest.raises(UsageError, match="or more, the limit is 4194304"):
        take.call(repeated())


def test_a_field_that_its_serializer_makes_small_passes():
    assert by_name({"a": Packed(zeros=bytes(3_000_000))}) == {"a": {"zeros": 3_000_000}}


SCALARS = st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | st.text()


@pytest.mark.tier("rest")
@given(st.recursive(SCALARS, lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner), max_leaves=6))
def test_the_least_size_is_never_above_the_size(part):
    value = [part, part]
    assert least_size(value, 10**9) <= len(json.dumps(value, ensure_ascii=False, separators=(",", ":")))
