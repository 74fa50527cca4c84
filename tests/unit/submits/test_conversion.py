"""Arguments with other types than JSON: how `call` converts and checks them, and how they arrive in the handler."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, Flag, StrEnum
from functools import cached_property
from operator import or_
from typing import TYPE_CHECKING, Annotated, Any, Literal, NamedTuple, TypedDict
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given
from hypothesis import strategies as st
from jsonschema import Draft202012Validator
from pydantic import BaseModel, Field, PlainSerializer, SecretStr, TypeAdapter, computed_field, field_validator
from pydantic_core import to_jsonable_python
from rota import Client
from rota.cli.digits import Digits, with_decimals
from rota.sched.apps.app import App
from rota.sched.base.errors import UsageError
from rota.sched.handlers.annotations import Conversion
from rota.sched.handlers.exceptions import NoRetry, UnknownArgument
from rota.sched.handlers.handler import Handler
from rota.sched.handlers.signature import check_args
from rota.sched.model.limits import Limit
from sqlalchemy.orm import Session

if TYPE_CHECKING:
    from fractions import Fraction

ID = UUID("0199c1d2-7b31-7c0e-8000-000000000001")
PARIS = ZoneInfo("Europe/Paris")


class Color(Enum):
    RED = "red"
    BLUE = 2


class Size(StrEnum):
    SMALL = "s"


class Point(NamedTuple):
    x: int
    y: Decimal


class Address(TypedDict):
    city: str
    since: date


@dataclass
class Part:
    """A tree of parts, whose docstring is no part of messages."""

    number: UUID
    made: datetime
    parts: list[Part] = field(default_factory=list)


class Card(BaseModel):
    kind: Literal["card"] = "card"
    digits: str = Field(alias="lastDigits", pattern=r"^\p{N}+$")


class Transfer(BaseModel):
    kind: Literal["transfer"] = "transfer"
    amount: Decimal = Field(gt=0)

    @field_validator("amount")
    @classmethod
    def has_cents(cls, value: Decimal) -> Decimal:
        if value != round(value, 2):
            raise ValueError("only whole cents")
        return value


Payment = Annotated[Card | Transfer, Field(discriminator="kind")]


def handler_of(annotation):
    def f(a): ...

    f.__annotations__["a"] = annotation
    return Handler(f, "billing")


def arrived(handler, value):
    """The argument as the handler receives it, after its way through the store."""
    args = json.loads(json.dumps(handler.call(value).args))
    stored = json.loads(json.dumps(handler.schema))
    Draft202012Validator.check_schema(stored)
    check_args(stored, args, "f")
    received = Handler(lambda a: a, "billing", name="f")
    received._arguments = handler._arguments
    return received.invoke(None, args)


NOW = datetime(2026, 10, 25, 2, 30, 0, 123456, PARIS, fold=1)


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (UUID, ID),
        (UUID | None, None),
        (list[UUID], [ID]),
        (dict[UUID, Decimal], {ID: Decimal("1.10")}),
        (dict[int, bool], {-1: True}),
        (tuple[int, date], (1, date(2026, 2, 28))),
        (tuple[UUID, ...], (ID, ID)),
        (Color, Color.BLUE),
        (Size, Size.SMALL),
        (Literal[Size.SMALL], Size.SMALL),
        (Point, Point(1, Decimal("2.50"))),
        (Address, {"city": "Paris", "since": date(2026, 2, 28)}),
        (Part, Part(ID, datetime(2026, 1, 1, tzinfo=UTC), [Part(ID, datetime(2026, 1, 1, tzinfo=UTC))])),
        (Payment, Card(lastDigits="42")),
        (Payment, Transfer(amount=Decimal("1.10"))),
        (date | datetime, datetime(2026, 1, 1, tzinfo=UTC)),
        (datetime | date, date(2026, 1, 1)),
        (Annotated[int, Field(gt=0)], 1),
    ],
)
def test_a_value_arrives_with_its_type(annotation, value):
    result = arrived(handler_of(annotation), value)
    assert result == value
    assert type(result) is type(value)


def test_a_decimal_keeps_its_digits():
    assert str(arrived(handler_of(Decimal), Decimal("1.100"))) == "1.100"


def test_a_datetime_keeps_its_instant_in_the_hour_that_occurs_twice():
    assert arrived(handler_of(datetime), NOW) - NOW == timedelta(0)


offsets = st.integers(-1439, 1439).map(lambda minutes: timezone(timedelta(minutes=minutes)))


@pytest.mark.tier("rest")
@given(
    st.one_of(
        *(
            st.tuples(st.just(handler_of(kind)), values)
            for kind, values in {
                UUID: st.uuids(),
                date: st.dates(),
                time: st.times(),
                timedelta: st.timedeltas(),
                Decimal: st.decimals(allow_nan=False, allow_infinity=False),
                datetime: st.datetimes(datetime(2, 1, 1), datetime(9998, 1, 1), timezones=offsets),  # noqa: DTZ001
            }.items()
        )
    )
)
def test_any_value_of_a_simple_type_arrives_unchanged(case):
    handler, value = case
    assert arrived(handler, value) == value


DIGITS = st.integers(0, 99).map(str)
PIECES = (
    st.sampled_from([*"PTYMWDHSZ+-:.eE", "2026-02-28", "2026-02-30", "T", "09:30", "24:00", "+01:00", " "]) | DIGITS
)
SIMPLE = [handler_of(kind) for kind in (UUID, date, time, timedelta, Decimal, datetime, dict[int, int])]


@given(st.sampled_from(SIMPLE), st.lists(PIECES, max_size=9).map("".join))
def test_text_that_the_schema_accepts_can_be_loaded_in_the_worker(handler, text):
    value = {text: 1} if handler is SIMPLE[-1] else text
    try:
        check_args(handler.schema, {"a": value}, "f")
    except UsageError:
        return
    handler.invoke(None, {"a": value})


@pytest.mark.parametrize(
    ("annotation", "value", "message"),
    [
        (datetime, datetime(2026, 1, 1), r"is '2026-01-01T00:00:00': give a time with its offset"),  # noqa: DTZ001
        (datetime, 1_700_000_000, "is 1700000000: give a time with its offset, such as '2026"),
        (date, datetime(2026, 1, 1, tzinfo=UTC), r"give a date, such as '2026"),
        (UUID, "seven", "is 'seven': give a UUID, such as '0199"),
        (Decimal, 1.1, "is 1.1: give a number as text, such as '19.90'"),
        (Decimal, Decimal("nan"), "is 'NaN': give a number as text"),
        (timedelta, 90, "give an ISO 8601 duration, such as 'PT90S'"),
        (Color, "green", "is 'green': give one of 'red', 2"),
        (tuple[int, date], [1], r"is \[1\]: give a list of 2 items"),
        (Part, {"number": str(ID)}, r"f\.a lacks 'made': add it"),
        (
            Part,
            Part(ID, datetime(2026, 1, 1, tzinfo=UTC), [Part(7, NOW)]),
            r"f\.a\.parts\[0\]\.number is 7: give a UUID",
        ),
        (Part | None, 5, r"f\.a is 5: give an object with 'number' and 'made' or null"),
        (dict[int, bool], {"x": True}, r"f\.a\.x is 'x': give"),
        (Payment, {"kind": "cash"}, r"f\.a"),
        (Transfer, {"amount": "-1"}, r"f\.a\.amount is '-1': Input should be greater than 0"),
        (Transfer, {"amount": "1.001"}, r"f\.a\.amount is '1\.001': Value error, only whole cents"),
        (UUID, object, r"f\.a is <class 'object'>, a type"),
        (tuple[str], (SecretStr("x"),), "would reach the handler as"),
        (time, time(9, tzinfo=PARIS), "would reach the handler as"),
        (datetime, datetime(1880, 1, 1, tzinfo=PARIS), "would reach the handler as"),
    ],
)
def test_a_value_that_would_not_arrive_is_refused_with_the_remedy(annotation, value, message):
    with pytest.raises(UsageError, match=message) as caught:
        handler_of(annotation).call(value)
    assert str(caught.value).startswith("argument f.a")


@pytest.mark.parametrize(
    ("rules", "value"),
    [
        (Field(pattern=r"^\w+$"), "Zoë"),
        (Field(pattern=re.compile(r"(?a)^(?!x)\w+\Z")), "Zoe"),
        (Field(json_schema_extra={"format": "ipv4", "required": True, "examples": {"not": "a list"}}), "localhost"),
    ],
)
def test_the_schema_refuses_no_text_that_pydantic_accepts(rules, value):
    handler = echo(Annotated[str, rules])
    assert handler.invoke(None, handler.call(value).args) == value


def test_a_reference_to_another_file_is_not_followed(tmp_path):
    (other := tmp_path / "other.json").write_text('{"type": "null"}')
    schema = {"properties": {"a": {"$ref": other.as_uri()}, "b": {"type": "integer"}}}
    with pytest.raises(UsageError, match=r"f\.b is 'x'"):
        check_args(schema, {"a": 1, "b": "x"}, "f")


def test_an_argument_with_a_class_can_have_any_name():
    def f(größe: list[Charge]): ...  # noqa: PLC2401 - users write these too

    with pytest.raises(UsageError, match=r"f\.größe\[0\]\.order is 'x'"):
        check_args(Handler(f, "billing").schema, {"größe": [{"order": "x"}]}, "f")


def test_the_text_of_a_value_is_accepted_as_on_the_command_line():
    assert arrived(handler_of(UUID), str(ID)) == ID


@dataclass
class Charge:
    order: int


@dataclass
class Refund:
    order: int


@dataclass
class UrgentCharge(Charge):
    pass


@dataclass
class Counted:
    seen: int = field(init=False, default=0, compare=False)


class Login(BaseModel):
    token: str = Field(default="", exclude=True)
    _session: str = ""


class Envelope(BaseModel):
    body: Any


class Rounded(BaseModel):
    price: Annotated[float, PlainSerializer(round)]


def changed(value, **attributes):
    for name, each in attributes.items():
        setattr(value, name, each)
    return value


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Charge | Refund, Refund(7)),
        (list[Charge | Refund], [Charge(1), Refund(2)]),
        (Charge, Refund(7)),
        (Charge, UrgentCharge(7)),
        (Charge, changed(Charge(7), note="by phone")),
        (Counted, changed(Counted(), seen=3)),
        (Login, Login(token="abc")),
        (Login, changed(Login(), _session="abc")),
        (Envelope, Envelope(body=(1, 2))),
        (Envelope, Envelope(body=Size.SMALL)),
        (Envelope, Envelope(body=Charge(7))),
        (Rounded, Rounded(price=1.5)),
        (list[int] | tuple[int, ...], (1, 2)),
        (dict[int | str, int], {1: 1, "1": 2}),
        (list[UUID], {ID}),
        (Annotated[float, Field(gt=0)], 2**53 + 1),
    ],
)
def test_a_value_that_would_arrive_as_another_class_or_with_other_content_is_refused(annotation, value):
    with pytest.raises(UsageError, match=r"argument f\.a is .*, but would reach the handler as"):
        handler_of(annotation).call(value)


def test_a_key_for_which_the_class_has_no_field_is_refused():
    with pytest.raises(UsageError, match=r"argument f\.a has an unknown field 'street': use only city, since"):
        handler_of(Address).call({"city": "Paris", "since": "2026-02-28", "street": "Rue Cler"})


@pytest.mark.parametrize("value", [date(2026, 1, 1), ID, Decimal("1.10"), Size.SMALL, timedelta(0)])
@pytest.mark.parametrize("order", [1, -1])
def test_members_of_a_union_with_the_same_json_are_never_confused(value, order):
    handler, outcomes = handler_of(or_(*(str, type(value))[::order])), []
    for each in (value, to_jsonable_python(value)):
        try:
            outcomes.append(type(arrived(handler, each)) is type(each))
        except UsageError:
            outcomes.append("refused")
    assert set(outcomes) == {True, "refused"}


class Frozen(datetime):
    """As freezegun has it."""


class Strict(BaseModel, strict=True):
    id: UUID

    @cached_property
    def hex(self):
        return self.id.hex


def test_a_value_that_stands_for_one_of_the_annotated_type_arrives_as_that():
    cached = Strict(id=ID)
    assert cached.hex
    for annotation, value, expected in [
        (Charge, {"order": 7}, Charge(7)),
        (list[UUID], (ID,), [ID]),
        (tuple[int, UUID], [1, ID], (1, ID)),
        (datetime, Frozen(2026, 1, 1, tzinfo=UTC), datetime(2026, 1, 1, tzinfo=UTC)),
        (Strict, {"id": str(ID)}, Strict(id=ID)),
        (Strict, cached, Strict(id=ID)),
    ]:
        result = arrived(handler_of(annotation), value)
        assert (result, type(result)) == (expected, type(expected))


def test_extra_arguments_arrive_with_their_annotated_type():
    def f(n: int, **more: UUID):
        return more

    handler = Handler(f, "billing")
    assert handler.invoke(None, handler.call(1, customer=ID).args) == {"customer": ID}
    with pytest.raises(UsageError, match=r"f\.customer is '7': give a UUID"):
        check_args(handler.schema, {"n": 1, "customer": "7"}, "f")


@pytest.mark.parametrize("value", [Login(token="abc"), [Login(token="abc")]])
def test_new_arguments_that_would_lose_content_are_refused(value, tmp_path):
    with Client.open(f"sqlite:///{tmp_path}/jobs.db") as client:
        for change in (client.update, lambda _, args: client.redrive(everything=True, args=args)):
            with pytest.raises(UsageError, match=r"args\.a.* but would reach"):
                change("nightly", args={"a": value})


class Unfinished(BaseModel):
    later: Fraction


@dataclass
class Bag:
    items: set[int]


@pytest.mark.parametrize(
    ("annotation", "message"),
    [
        (Session, "which JSON cannot express: pass an id, and load the object"),
        (Session | None, "pass an id"),
        (Callable[[], None] | None, "pass an id"),
        (Literal[Color.RED], "JSON cannot express"),
        (set[int], "a set has no order.*use a list"),
        (Bag, "a set has no order.*use a list"),
        (bytes, "pass text, or a reference"),
        (Iterable[UUID], "use a list"),
        (Unfinished, "define or import it above the handler"),
    ],
)
def test_an_annotation_that_cannot_travel_is_refused_at_the_decorator(annotation, message):
    def f(a): ...

    f.__annotations__["a"] = annotation
    for defaults in (None, (None,)):
        f.__defaults__ = defaults
        with pytest.raises(UsageError, match=f"handler f: parameter 'a' is annotated with .*{message}"):
            App("billing").handler(f)


def test_an_annotation_that_only_type_checkers_see_takes_plain_json():
    def f(a: Fraction): ...

    assert Handler(f, "billing").call("1/2").args == {"a": "1/2"}
    with pytest.raises(UsageError, match="its annotation 'Fraction' does not exist at run time: import"):
        Handler(f, "billing").call(ID)
    with pytest.raises(UsageError, match=r"f\.a is nan, which JSON cannot express"):
        Handler(f, "billing").call(float("nan"))


def test_two_classes_of_the_same_name_keep_their_own_schemas():
    one, two = (make_dataclass("Item", [("value", kind)]) for kind in (int, str))

    def f(a, b): ...

    f.__annotations__ |= {"a": list[one] | one, "b": list[two] | two}
    schema = Handler(f, "billing").schema
    check_args(schema, {"a": {"value": 1}, "b": {"value": "x"}}, "f")
    with pytest.raises(UsageError):
        check_args(schema, {"a": {"value": "x"}, "b": {"value": "x"}}, "f")


def test_arguments_that_no_longer_fit_the_handler_are_not_retried():
    def f(a: UUID, b: int = 0): ...

    handler = Handler(f, "billing")
    with pytest.raises(NoRetry, match=r"argument f\.a is 'seven': give a UUID"):
        handler.invoke(None, {"a": "seven"})
    with pytest.raises(NoRetry, match="handler f needs the argument 'a': give it a default, or redrive"):
        handler.invoke(None, {"b": 1})
    with pytest.raises(UnknownArgument, match="no argument 'c'"):  # a newer worker may take the run
        handler.invoke(None, {"a": str(ID), "c": 1})


def test_a_limit_can_have_a_typed_argument_as_its_key():
    def f(customer: UUID): ...

    handler = Handler(f, "billing", limit=Limit("service", running=1, key="customer"))
    assert handler.call(ID).args == {"customer": str(ID)}


def echo(hint: Any) -> Handler[..., Any]:
    def echo(value):
        return value

    echo.__annotations__ = {"value": hint}
    return App("shop").handler(echo)


@pytest.mark.parametrize(
    ("hint", "text"),
    [
        (float, "9007199254740993"),
        (int, "1e23"),
        (int | None, "9007199254740993.0"),
        (dict[str, list[float]], '{"a": [1, -9007199254740993]}'),
        (tuple[date | None, float], "[null, 9007199254740993]"),
        (tuple[int], "[9007199254740993.0]"),
    ],
)
def test_a_number_that_would_change_is_refused_at_the_door_and_in_the_worker(hint, text):
    handler, args = echo(hint), {"value": json.loads(text)}
    with pytest.raises(UsageError, match="would be rounded"):
        check_args(handler.schema, args, "echo")
    with pytest.raises(NoRetry, match="would be rounded"):
        handler.invoke(None, args)


class Permission(Flag):
    READ = 1
    WRITE = 2


class Basket(BaseModel):
    total: Decimal = 0


@pytest.mark.parametrize(
    ("hint", "value", "expected"),
    [
        (int, 1e15, 10**15),
        (float, 2**60, 2.0**60),
        (float | int, 2**53 + 1, 2**53 + 1),
        (Decimal, 0, Decimal(0)),
        (list[Decimal | None], [1, None, 2], [Decimal(1), None, Decimal(2)]),
        (Basket, Basket(), Basket(total=Decimal(0))),
        (Permission, Permission.READ | Permission.WRITE, Permission(3)),
    ],
)
def test_a_number_that_stays_equal_arrives_with_the_annotated_type(hint, value, expected):
    handler = echo(hint)
    args = handler.call(value).args
    check_args(handler.schema, args, "echo")
    assert repr(handler.invoke(None, args)) == repr(expected)


class Patch(BaseModel):
    name: str | None = None
    email: str | None = Field(None, alias="mail")


class Stamped(Patch, extra="forbid"):
    id: UUID = Field(default_factory=uuid4)


class Cat(BaseModel):
    kind: Literal["cat"] = "cat"


class Dog(BaseModel, extra="allow"):
    kind: Literal["dog"] = "dog"
    patches: list[Patch] = []


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Patch, Patch(name="Ann")),
        (Patch, Patch(mail=None)),
        (Stamped, Stamped(name="Ann")),
        (Cat | Dog, Dog(patches=[Patch(), Patch(name="Ann")], more=1)),
        (dict[int, Patch], {2: Patch(name="Ann"), 1: Patch(mail="a@example.com")}),
        (tuple[Stamped, Patch], (Stamped(), Patch())),
    ],
)
def test_a_model_keeps_its_values_and_which_of_its_fields_are_set(hint, value):
    handler = echo(hint)
    args = json.loads(json.dumps(handler.call(value).args))
    check_args(handler.schema, args, "echo")
    arrived, adapter = handler.invoke(None, args), TypeAdapter(hint)
    assert arrived == value
    assert adapter.dump_python(arrived, exclude_unset=True) == adapter.dump_python(value, exclude_unset=True)


def test_a_default_that_is_not_set_keeps_its_value_of_the_submit():
    class Order(BaseModel):
        company: str = Field(default_factory=lambda: companies[-1])

    companies, handler = ["north"], echo(Order)
    args = handler.call(Order()).args
    companies.append("south")
    assert handler.invoke(None, args).company == "north"


class Aliased(BaseModel):
    n: int = Field(validation_alias="N")


class Computed(BaseModel, extra="forbid"):
    @computed_field
    def n(self) -> int:
        return 1


@pytest.mark.parametrize(
    ("hint", "value", "remedy"),
    [
        (Aliased, Aliased(N=1), "serialization_alias"),
        (Computed, Computed(), "computed field"),
        (Literal[Color.RED], Color.RED, "StrEnum or IntEnum"),
    ],
)
def test_a_class_that_cannot_read_its_own_json_is_refused_with_a_remedy(hint, value, remedy):
    with pytest.raises(UsageError, match=remedy):
        echo(hint).call(value)


@pytest.mark.parametrize(
    ("kind", "wanted"),
    [
        (Decimal | int, ["5.000000000000000001"]),
        (Decimal | float | None, ["5.000000000000000001"]),
        (Decimal, ["5.000000000000000001"]),
        (float | str, [5.0]),
    ],
)
def test_a_number_in_a_file_keeps_its_digits_for_a_decimal_in_a_union(kind, wanted):
    schema = Conversion(list[int] | list[kind] | None).schema
    assert with_decimals(schema, json.loads("[5.000000000000000001]", parse_float=Digits)) == wanted
