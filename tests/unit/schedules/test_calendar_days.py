"""Which days a calendar closes, and why. Wrong definitions and codes are refused with a remedy."""

import json
from datetime import date

import pytest
from rota.sched.base.errors import UsageError
from rota.sched.timing.calendars import Calendar, of_code, unknown

FACTORY = Calendar(
    "factory",
    base="DE-BY",
    closed={"2030-08-01/2030-08-14": "Summer break", "2030-12-27/2031-01-03": ""},
    open=["2030-12-14", "2030-10-03", date(2030, 8, 6)],
)


@pytest.mark.parametrize(
    ("calendar", "day", "why"),
    [
        ("DE-BE", "2030-03-08", "Women's Day"),
        ("DE", "2030-03-08", None),
        ("DE-AUGSBURG", "2030-08-08", "Augsburg Peace Festival"),
        ("NYSE", "2030-04-19", "Good Friday"),
        ("XNYS", "2030-10-14", None),
        ("IL", "2030-01-04", "a Friday"),
        ("IL", "2030-01-06", None),
        ("AE", "2021-01-08", "a Friday"),
        ("AE", "2022-01-07", None),
        ("CN", "2024-02-04", None),  # a Sunday that made up for a holiday
        (FACTORY, "2030-08-14", "Summer break"),
        (FACTORY, "2030-08-06", None),
        (FACTORY, "2030-10-03", None),
        (FACTORY, "2030-12-14", None),
        (FACTORY, "2030-12-15", "a Sunday"),
        (FACTORY, "2031-01-01", "New Year's Day"),
        (FACTORY, "2031-01-02", "a closed day"),
        (Calendar("plain"), "2030-01-05", "a Saturday"),
        (Calendar("shop", base="DE", weekend=["Sunday"]), "2030-01-05", None),
        (Calendar("always", weekend=[]), "2030-01-06", None),
    ],
    ids=lambda value: getattr(value, "name", value),
)
def test_why_a_day_is_closed(calendar, day, why, monkeypatch):
    monkeypatch.setenv("LANGUAGE", "de")
    calendar, day = of_code(calendar) if isinstance(calendar, str) else calendar, date.fromisoformat(day)
    assert (calendar.why_closed(day), calendar.is_open(day)) == (why, why is None)


def test_the_stamp_depends_only_on_the_definition():
    stored = json.loads(json.dumps(FACTORY.to_json(), sort_keys=True))
    assert Calendar.from_json("factory", stored) == FACTORY
    assert Calendar.from_json("other", stored).stamp == FACTORY.stamp
    assert Calendar.from_json("factory", stored | {"weekend": []}).stamp != FACTORY.stamp
    assert Calendar("a", closed=["2030-01-02", "2030-01-01"]) == Calendar("a", closed=["2030-01-01", date(2030, 1, 2)])
    assert (Calendar("a").release, FACTORY.release >= "000.0112.000") == ("", True)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"name": "FACTORY"}, "use 'factory'"),
        ({"name": "US", "base": "US", "closed": ["2030-01-02"]}, "names in capitals are codes"),
        ({"name": "my factory"}, "letters, digits"),
        ({"base": "de_by"}, "did you mean 'DE-BY'"),
        ({"base": "DE-BERLIN"}, "did you mean 'DE-BE'"),
        ({"base": "DE-XX"}, "regions of DE are: BB, BE"),
        ({"base": "NYSX"}, "'NYSE'"),
        ({"closed": "2030-01-01"}, "give a list of dates"),
        ({"closed": ["24.12.2030"]}, "give dates such as"),
        ({"closed": ["2030-02-01/2030-01-01"]}, "ends before it starts"),
        ({"closed": ["2030-01-01/2300-01-01"]}, "at most ten years"),
        ({"closed": ["2030-01-02"], "open": ["2030-01-01/2030-01-03"]}, "both closed and open"),
        ({"weekend": "sat"}, "give a list of days of the week"),
        ({"weekend": ["mon", "tue", "wed", "thu", "fri", "sat", "sun"]}, "no business days"),
    ],
)
def test_a_wrong_definition_is_refused(arguments, message):
    with pytest.raises(UsageError, match=message):
        Calendar(**{"name": "factory"} | arguments)


@pytest.mark.parametrize(("name", "meant"), [("factroy", "factory"), ("de-be", "DE-BE"), ("Germany", "DE")])
def test_an_unknown_name_gets_a_suggestion(name, meant):
    assert f"did you mean {meant!r}?" in str(unknown(name, ["factory", "office"]))
