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
    ],
)
def test_an_error_comes_before_what_it_causes_although_the_store_stamps_it_later(end, text):
    assert last_two(**end) == ["attempt 1: OSError: no", text]


def test_an_error_after_a_success_stays_after_it():
    assert last_two(ended_at=at(8), outcome="succeeded") == ["succeeded", "attempt 1: OSError: no"]
