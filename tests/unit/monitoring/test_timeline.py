"""The timeline on the page of a job shows each cause before its effect."""

import pytest
from rota.cli.web.job_screen import timeline


def at(microseconds):
    return f"2030-01-01T00:00:00.{microseconds:06}Z"


def last_two(**end):
    error = {"attempt": 1, "type": "OSError", "message": "no", "at": at(9)}
    run = {"attempt": 1, "owner": 3, "due_at": at(1), "claimed_at": at(2), "begun_at": at(3), "errors": [error]}
    return [moment.text for moment, _ in timeline(run | end)][-2:]


@pytest.mark.parametrize(
    ("end", "text"),
    [
        ({"died_at": at(8)}, "dead"),
        ({"ended_at": at(8), "outcome": "cancelled"}, "cancelled"),
        ({"retry_at": at(8), "state": "retrying"}, "the next attempt starts"),
        ({"retry_at": at(9), "expires_at": at(8), "state": "retrying"}, "it expires before its next attempt"),
    ],
)
def test_an_error_comes_before_what_it_causes_although_the_store_stamps_it_later(end, text):
    assert last_two(**end) == ["attempt 1: OSError: no", text]


def test_an_error_after_a_success_stays_after_it():
    assert last_two(ended_at=at(8), outcome="succeeded") == ["succeeded", "attempt 1: OSError: no"]


def after_sleep(**run):
    sleep = {"attempt": 1, "type": "Sleep", "message": "its handler sleeps", "interruption": True, "at": at(3)}
    run = {"attempt": 0, "owner": None, "scheduled_for": at(1), "begun_at": at(2), "errors": [sleep]} | run
    moments = [moment for moment, _ in timeline(run)]
    assert not any(moment.bad for moment in moments)
    return [moment.text.split(":")[0] for moment in moments]


@pytest.mark.parametrize(
    ("wake", "more", "last"),
    [
        (at(9), {"state": "sleeping", "retry_at": at(9)}, ["the wait ends"]),
        (at(1), {"state": "sleeping", "retry_at": None}, []),
        (at(9), {"outcome": "cancelled", "ended_at": at(5)}, ["cancelled"]),
    ],
)
def test_the_end_of_a_sleep_is_neither_a_due_time_nor_a_claim(wake, more, last):
    found = after_sleep(due_at=wake, claimed_at=wake, **more)
    assert found == ["scheduled", "the latest attempt began", "fell asleep", *last]


def test_a_run_that_has_woken_is_due_again():
    found = after_sleep(due_at=at(5), claimed_at=at(6), begun_at=at(7), ended_at=at(8), outcome="succeeded")
    assert [*found[:3], *found[4:]] == [
        "scheduled",
        "fell asleep",
        "due again",
        "the latest attempt began",
        "succeeded",
    ]


def test_a_death_comes_after_its_error_and_a_redrive_before_the_next_claim():
    def at(n):
        return f"2026-01-01T00:00:00.00000{n}Z"

    run = {"attempt": 1, "owner": None, "scheduled_for": at(0), "due_at": at(3), "claimed_at": at(3), "begun_at": None}
    run["errors"] = [{"attempt": 1, "step": "ship", "type": "KeyError", "message": "7", "at": at(2)}]
    run["lineage"] = [{"died_at": at(1), "reason": "it failed", "at": at(4), "by": "ann"}]
    texts = [moment.text for moment, _ in timeline(run)]
    assert texts[:4] == ["scheduled", "step 'ship': KeyError: 7", "dead: it failed", "redriven by ann"]
