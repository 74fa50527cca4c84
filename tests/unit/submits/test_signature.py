"""The argument schema that Rota derives from a handler's signature."""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from enum import StrEnum
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Dict, List, Literal, Optional, Union  # noqa: UP035 - users write these too

import pytest
from hypothesis import given
from hypothesis import strategies as st
from jsonschema import Draft202012Validator
from rota.sched.apps.app import App
from rota.sched.base.errors import UsageError
from rota.sched.base.json_schema import fault
from rota.sched.handlers import context
from rota.sched.handlers.exceptions import NoRetry
from rota.sched.handlers.handler import Handler
from rota.sched.handlers.signature import check_args, parameters, wants_context

if TYPE_CHECKING:
    from decimal import Decimal

    from rota.sched.handlers.context import Context
    from somewhere import Nothing


def schema_of(function):
    return Handler(function, "billing", name="h").schema


def test_the_context_is_the_first_parameter_by_name_or_annotation():
    def by_name(ctx, n): ...
    def by_annotation(run: context.Context): ...
    def seen_by_type_checkers_only(run: Context): ...
    def not_first(n, other): ...
    def nothing(): ...

    assert [wants_context(f) for f in (by_name, by_annotation, seen_by_type_checkers_only)] == [True] * 3
    assert [wants_context(f) for f in (not_first, nothing)] == [False] * 2


class Elsewhere:
    class Context: ...


def test_a_context_class_of_another_library_is_an_ordinary_argument():
    def click(c: Elsewhere.Context): ...

    assert not wants_context(click)


def test_the_context_is_not_part_of_the_schema():
    def f(ctx: Context, n: int): ...

    assert list(schema_of(f)["properties"]) == ["n"]


@pytest.mark.parametrize(
    "text",
    [
        "def f(a, /): ...",
        "def f(*a): ...",
        "def f(a, *, ctx): ...",
        "def f(*, ctx): ...",
        "def f(ctx, a, /, b): ...",
        "def f(a, ctx): ...",
    ],
)
def test_parameters_that_cannot_be_passed_by_name_are_rejected(text):
    scope: dict = {}
    exec(text, scope)
    with pytest.raises(UsageError, match=r"handler h: parameter '(a|ctx)'"):
        parameters(scope["f"], "h")


@pytest.mark.parametrize(
    ("annotation", "expected"),
    [
        (int, {"type": "integer"}),
        (float, {"type": "number"}),
        (str, {"type": "string"}),
        (bool, {"type": "boolean"}),
        (None, {"type": "null"}),
        (list, {"type": "array"}),
        (List, {"type": "array"}),  # noqa: UP006
        (dict, {"type": "object"}),
        (Dict, {"type": "object"}),  # noqa: UP006
        (list[int], {"type": "array", "items": {"type": "integer"}}),
        (dict[str, bool], {"type": "object", "additionalProperties": {"type": "boolean"}}),
        (Sequence[int], {"type": "array", "items": {"type": "integer"}}),
        (Mapping[str, Any], {"type": "object", "additionalProperties": {}}),
        (Optional[int], {"anyOf": [{"type": "integer"}, {"type": "null"}]}),  # noqa: UP045
        (Union[int, str], {"anyOf": [{"type": "integer"}, {"type": "string"}]}),  # noqa: UP007
        (int | None, {"anyOf": [{"type": "integer"}, {"type": "null"}]}),
        (int | Any, {}),
        (Literal["a", 1, None], {"enum": ["a", 1, None]}),  # noqa: PYI061 - users write it
        (Any, {}),
        (object, {}),
        ("list[int]", {"type": "array", "items": {"type": "integer"}}),
        ("not python at all", {}),
    ],
)
def test_annotations_become_json_schema(annotation, expected):
    def f(a): ...

    f.__annotations__["a"] = annotation
    schema = schema_of(f)
    assert schema["properties"]["a"] == expected
    Draft202012Validator.check_schema(json.loads(json.dumps(schema)))


def test_an_annotation_that_is_missing_at_run_time_does_not_hide_the_others():
    def f(ctx: Context, n: int, d: Decimal, x: Nothing): ...

    assert schema_of(f)["properties"] == {"n": {"type": "integer"}, "d": {}, "x": {}}


def test_a_default_makes_a_parameter_optional_and_double_star_allows_others():
    def f(a, b=1, *, c, d=None): ...
    def g(a, **more): ...

    assert schema_of(f)["required"] == ["a", "c"]
    assert schema_of(f)["additionalProperties"] is False
    assert schema_of(g) == {
        "type": "object",
        "properties": {"a": {}},
        "required": ["a"],
        "additionalProperties": True,
    }


app = App("billing")


@app.handler
def send(
    ctx, invoice_id: int, to: list[str] | None = None, how: Literal["mail", "fax"] = "mail", extra: Any = None
): ...


@app.handler
def free(a: int, **more: Any): ...


@pytest.mark.parametrize(
    ("args", "kwargs", "message"),
    [
        ((), {}, "handler send: missing a required argument: 'invoice_id': it takes invoice_id"),
        ((1,), {"x": 1}, "handler send: got an unexpected keyword argument 'x': it takes"),
        ((1, [], "fax", 0, 0), {}, "handler send: too many positional arguments"),
        (("7",), {}, r"argument send\.invoice_id is '7': give a whole number"),
        ((True,), {}, r"argument send\.invoice_id is True: give a whole number"),
        ((1, ["a", 2]), {}, r"argument send\.to\[1\] is 2: give text"),
        ((1, "a"), {}, r"argument send\.to is 'a': give a list or null"),
        ((1, None, "post"), {}, r"argument send\.how is 'post': give one of 'mail', 'fax'"),
        ((1,), {"extra": {"a": [object]}}, r"argument send\.extra\.a\[0\] is <class 'object'>, a type: .*JSON values"),
        ((1,), {"extra": (1, 2)}, r"argument send\.extra is \(1, 2\), a tuple: .*pass list"),
        ((1,), {"extra": [float("inf")]}, r"argument send\.extra\[0\] is inf"),
        ((1,), {"extra": {1: 2}}, r"argument send\.extra has the key 1"),
        ((1,), {"extra": b"x"}, r"argument send\.extra is b'x', a bytes"),
    ],
)
def test_an_invalid_call_is_rejected_with_argument_value_and_remedy(args, kwargs, message):
    with pytest.raises(UsageError, match=message):
        send.call(*args, **kwargs)


def test_recursive_arguments_are_rejected():
    value: list = []
    value.append(value)
    with pytest.raises(UsageError, match="nested deeper"):
        send.call(1, extra=value)


def test_extra_arguments_are_stored_at_the_same_level_as_named_ones():
    assert free.call(1, b=2, c=[3]).args == {"a": 1, "b": 2, "c": [3]}


@pytest.mark.parametrize(
    ("args", "message"),
    [
        ({}, "handler send needs the argument 'invoice_id': give it"),
        ({"invoice_id": 1, "b": 2}, "handler send has no argument 'b': leave it out"),
        ({"invoice_id": "x"}, r"argument send\.invoice_id is 'x': give a whole number"),
        ({"invoice_id": 1, "to": [None]}, r"argument send\.to\[0\] is None: give text"),
    ],
)
def test_arguments_from_outside_python_are_checked_against_the_schema(args, message):
    with pytest.raises(UsageError, match=message):
        check_args(send.schema, args, "send")


def echo_of(annotation):
    def echo(a):
        return a

    echo.__annotations__["a"] = annotation
    return Handler(echo, "billing")


@pytest.mark.parametrize(
    ("annotation", "stored", "expected"),
    [
        (float, 3, 3.0),
        (float, 10**308, 1e308),
        (int, 3.0, 3),
        (int | float, 3.0, 3.0),
        (float | int, 3, 3),
        (Literal["a", 1], 1.0, 1),
        (bool | int, 1.0, 1),
        (list[float] | list[int], [1], [1]),
        (dict[str, list[float | None]], {"a": [1, None]}, {"a": [1.0, None]}),
    ],
)
def test_a_number_arrives_with_the_annotated_type(annotation, stored, expected):
    assert repr(echo_of(annotation).invoke(None, {"a": stored})) == repr(expected)


@pytest.mark.parametrize(
    ("annotation", "stored"),
    [
        (int, "7"),
        (int, True),
        (int, 1.5),
        (bool, 1),
        (str, None),
        (list[str], [1]),
        (float, 10**400),
        (Literal[1], True),
    ],
)
def test_an_argument_of_another_type_from_sql_never_reaches_the_handler(annotation, stored):
    with pytest.raises(NoRetry, match=r"the job does not fit its handler: argument echo\.a.* is .*: give"):
        echo_of(annotation).invoke(None, {"a": stored})


class Status(StrEnum):
    PAID = "paid"


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Any, Status.PAID),
        (Any, Counter("ab")),
        (dict, {"status": Status.PAID}),
        (dict, {Status.PAID: 1}),
        (list[Any] | None, [HTTPStatus.OK]),
    ],
)
def test_a_value_that_json_would_change_is_rejected(annotation, value):
    with pytest.raises(UsageError, match=r"argument echo\.a.*, but would reach the handler as"):
        echo_of(annotation).call(value)


@pytest.mark.parametrize(("annotation", "value"), [(float, 2**53 + 1), (int, 1e18), (list[float], [10**308 + 1])])
def test_a_number_that_would_be_rounded_is_rejected(annotation, value):
    with pytest.raises(UsageError, match=r"argument echo\.a.* is .*, which would be rounded"):
        echo_of(annotation).call(value)


def test_a_subclass_arrives_as_the_plain_type_that_its_annotation_asks_for():
    call = echo_of(dict[str, list[str]] | None).call(defaultdict(list, {Status.PAID: [Status.PAID]}))
    assert repr(call.args) == "{'a': {'paid': ['paid']}}"


def test_a_call_keeps_the_values_that_it_was_given():
    batch = [1]
    call = echo_of(list[int]).call(batch)
    batch.clear()
    assert call.args == {"a": [1]}


def test_a_schema_survives_the_store():
    check_args(json.loads(json.dumps(send.schema)), {"invoice_id": 1, "to": ["a"]}, "send")


text = st.text(st.characters(exclude_characters="\0", exclude_categories=["Cs"]))
values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | text,
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(text, inner, max_size=4),
    max_leaves=12,
)


@given(values)
def test_a_parameter_of_any_type_passes_json_values_unchanged(value):
    args = send.call(1, extra=value).args
    assert json.loads(json.dumps(args)) == {"invoice_id": 1, "extra": value}


@given(values)
def test_any_value_is_either_a_valid_argument_or_a_usage_error(value):
    try:
        args = send.call(value, value, value).args
    except UsageError:
        return
    check_args(send.schema, args, "send")


def shapes(
    a: int,
    b: float = 0,
    c: str | None = None,
    d: bool = False,  # noqa: FBT001, FBT002 - users write these too
    e: list[int] | None = None,
    f: dict[str, float | str] = {},  # noqa: B006 - users write these too
    g: list[dict[str, list[bool]]] = [],  # noqa: B006
    h: Literal["x", 1] = 1,
    i: list = [],  # noqa: B006
    j: Any = None,
): ...


plain = st.none() | st.booleans() | st.integers(0, 3) | st.floats(0, 3) | st.sampled_from("xy")
fitting = (
    plain | st.lists(plain, max_size=2) | st.dictionaries(st.sampled_from("kl"), plain | st.lists(plain), max_size=2)
)


@given(st.dictionaries(st.sampled_from("abcdefghijk"), fitting, max_size=5))
def test_arguments_are_rejected_exactly_when_json_schema_rejects_them(args):
    schema = schema_of(shapes)
    assert (fault(schema, args) is None) == Draft202012Validator(schema).is_valid(args)


ARGUMENTS = [7, True, 1.0, 1 << 2000, "a", "\0", "\ud800", "é", None]


@pytest.mark.parametrize("name", ["n", "text", "kind", "unknown"])
def test_the_quick_check_accepts_only_calls_that_the_full_checks_accept(name):
    def work(n: int, text: str = "", kind: Literal["x"] = "x") -> None: ...

    quick, full = App("quick").handler(work), App("full").handler(work)
    full._arguments.plainly_valid = lambda _: False
    assert quick._arguments.plainly_valid({"n": 1, "text": "a"})
    for args in [{**others, name: value} for value in ARGUMENTS for others in ({}, {"n": 1})]:
        if quick._arguments.plainly_valid(args):
            assert quick.call(**args).args == full.call(**args).args


def test_lazy_annotations_may_name_types_that_only_type_checkers_know():
    names, source = {}, "def send(run: Context, n: int, order: Order | None = None) -> Receipt: ..."
    exec(compile(source, "shop.py", "exec", dont_inherit=True), names)
    assert schema_of(names["send"])["properties"] == {"n": {"type": "integer"}, "order": {}}
    handler = Handler(names["send"], "billing")
    names["Order"] = str  # it is defined below the handler
    assert handler.schema["properties"]["order"] == {"anyOf": [{"type": "string"}, {"type": "null"}]}
