"""The functions of a store's parts load on first use, and then are plain attributes of its class."""

import inspect
import textwrap
from unittest import mock

import pytest
from rota.sched.store.first_use import Part, load_all, with_parts
from rota.sched.store.postgres.store import PostgresStore


@pytest.fixture
def owner():
    part = Part("textwrap")

    @with_parts
    class Owner:
        dedent = staticmethod(part.dedent)
        indent = part.indent

    return Owner


def test_a_function_takes_the_place_of_its_placeholder(owner):
    assert owner().dedent(" a") == "a"
    assert next(iter(inspect.signature(owner().indent).parameters)) == "prefix"
    assert vars(owner)["dedent"].__func__ is textwrap.dedent
    assert vars(owner)["indent"] is textwrap.indent


def test_a_patch_of_the_class_ends(owner):
    with mock.patch.object(owner, "dedent", return_value="patched"):
        assert owner().dedent(" a") == "patched"
    assert owner().dedent(" a") == "a"


def test_a_patch_of_the_module_does_not_stay_in_the_class(owner):
    with mock.patch.object(textwrap, "dedent"):
        owner().dedent(" a")
    assert owner().dedent(" a") == "a"


def test_no_placeholder_is_left_in_a_member():
    load_all()
    values = {name: value for each in PostgresStore.__mro__ for name, value in vars(each).items()}
    assert [name for name, value in values.items() if type(value).__module__ == Part.__module__] == []
