"""A store that was written against earlier releases keeps its imports."""

from dataclasses import replace
from functools import partialmethod
from importlib import import_module

import pytest
from rota.sched.former_imports import MOVED
from rota.sched.model.dead import DeadFilter
from rota.sched.model.job import REPLACED, Call
from rota.sched.model.request import new_job
from rota.sched.store.base import BaseStore
from rota.sched.store.common.on_conflict import take_over
from rota.sched.store.transaction import run_now
from rota.sched.store.views import Filter
from rota.sched.timing.schedule import Once


@pytest.mark.parametrize("old", MOVED)
def test_a_former_path_leads_to_the_same_module(old):
    assert import_module(old) is import_module(MOVED[old])


def test_the_values_of_attempts_can_be_imported_from_their_former_module():
    run, attempts = (import_module(f"rota.sched.model.{name}") for name in ("run", "attempts"))
    for name in ("Begins", "Begun", "Death", "Dispatch", "End", "EndKind", "Standing"):
        assert getattr(run, name) is getattr(attempts, name)


@pytest.mark.parametrize(
    ("kind", "order"),
    [
        (Filter, "queue handler tenant state job jobs tick args cause error since until day after recent limit"),
        (
            DeadFilter,
            "keys queue handler tenant error cause since until max_redrives limit sender portion after ready_from",
        ),
    ],
)
def test_a_filter_takes_its_fields_in_their_former_positions(kind, order):
    names = order.split()
    which = kind(*names)
    assert [getattr(which, name) for name in names] == names == list(kind.__match_args__)
    assert replace(which, queue="mail") == kind(**{name: name for name in names} | {"queue": "mail"})
    with pytest.raises(TypeError, match="at most"):
        kind(*names, "more")
    with pytest.raises(TypeError, match="multiple values"):
        kind(*names[:2], queue="mail")


def test_a_store_that_keeps_marks_still_replaces_a_running_job():
    class Marking(BaseStore):
        def __init__(self):
            self.marks = {}

        def answer(self, value):
            yield from ()
            return value

        lock_key = partialmethod(lambda self, value, *_: self.answer(value), "old")
        cancel = free_key = is_there = has_future = partialmethod(lambda self, value, *_: self.answer(value), True)

        def mark(self, scope, key, job_id, request):
            return self.answer(self.marks.update({(scope, key): (job_id, request)}))

        def marked(self, scope, key):
            return self.answer(self.marks[scope, key][0])

    store, job = Marking(), new_job(Call("send", {}, "mail"), Once(), key="k", on_conflict="replace")
    assert run_now(take_over(store, job, repeated=False)).policy.after == "old"
    assert store.marks == {(REPLACED, "old"): ("old", job.id), ("running job of ", "k"): ("old", "")}


def test_a_store_may_define_methods_by_their_former_names():
    class Earlier(BaseStore):
        def lanes(self, most):
            return most

        @staticmethod
        def regating():
            return "its own"

    assert (Earlier().held_groups(3), Earlier().renewal()) == (3, "its own")


def test_each_module_of_explain_keeps_its_former_path():
    assert all(import_module(f"rota.sched.client.explain_{name}") for name in ("live", "needs", "next", "past"))
