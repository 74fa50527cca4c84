"""`rota calendars` stores calendars from options, lists of dates and iCalendar files."""

import json
import shlex
from datetime import date

import pytest
from rota import Call, Client, cron
from rota.cli.files.closed_days import read_days
from rota.cli.main import app
from rota.sched.base.errors import UsageError
from typer.testing import CliRunner

from tests.store.stores import on

DAY = "DTSTART;VALUE=DATE:20301224"
OUTLOOK = 'TZID="W. Europe Standard Time"'


def ical(*events: str) -> bytes:
    inner = "".join(f"BEGIN:VEVENT|UID:same|{event}|END:VEVENT|" for event in events)
    return f"BEGIN:VCALENDAR|VERSION:2.0|{inner}END:VCALENDAR|".replace("|", "\r\n").encode()


@pytest.fixture
def read(tmp_path):
    def read(content: bytes):
        (tmp_path / "days").write_bytes(content)
        days, notes = read_days(str(tmp_path / "days"), None, date(2030, 1, 1))
        return {span.text: span.name for span in days}, " ".join(notes)

    return read


@pytest.mark.parametrize(
    ("events", "days"),
    [
        ([DAY], "2030-12-24"),
        ([f"{DAY}|DTEND;VALUE=DATE:20301225"], "2030-12-24"),
        ([f"{DAY}|DTEND;VALUE=DATE:20301224"], "2030-12-24"),
        ([f"{DAY}|DTEND;VALUE=DATE:20301227"], "2030-12-24/2030-12-26"),
        ([f"{DAY}|DURATION:P2D"], "2030-12-24/2030-12-25"),
        ([f"DTSTART;{OUTLOOK}:20301224T000000|DTEND;{OUTLOOK}:20301225T000000"], "2030-12-24"),
        (["DTSTART:20301223T230000Z|DTEND:20301224T230000Z|X-MICROSOFT-CDO-ALLDAYEVENT:TRUE"], "2030-12-24"),
        (["DTSTART:20301224T000000|DTEND:20301224T235900"], "2030-12-24"),
        ([DAY, "DTSTART;VALUE=DATE:20301231|STATUS:CANCELLED"], "2030-12-24"),
        ([DAY, r"DTSTART;VALUE=DATE:20301031|DESCRIPTION:Observance\nTo hide observances"], "2030-12-24"),
        ([f"{DAY}|RRULE:FREQ=YEARLY;COUNT=3|EXDATE;VALUE=DATE:20311224"], "2030-12-24 2032-12-24"),
        ([f"{DAY}|RDATE;VALUE=DATE:20301227,20301230"], "2030-12-24 2030-12-27 2030-12-30"),
        (
            [
                f"{DAY}|RRULE:FREQ=YEARLY;UNTIL=20311224",
                "RECURRENCE-ID;VALUE=DATE:20311224|DTSTART;VALUE=DATE:20311223",
            ],
            "2030-12-24 2031-12-23",
        ),
    ],
)
def test_the_days_of_events(read, events, days):
    assert list(read(ical(*events))[0]) == days.split()


def test_what_a_file_loses_is_said(read):
    yearly = "DTSTART;VALUE=DATE:19701126|RRULE:FREQ=YEARLY;BYMONTH=11;BYDAY=4TH|SUMMARY;LANGUAGE=fr:Grâce"
    content = ical(yearly, "DTSTART:20301220T140000Z|DTEND:20301220T180000Z").replace(b"\xc3\xa2", b"\xc3\r\n \xa2")
    days, notes = read(content)
    assert (days["2030-11-28"], max(days)) == ("Grâce", "2060-11-25")
    assert "left out 1 event with a time of day" in notes
    assert "repeated 1 event only until the end of 2060" in notes


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_list_of_dates(read, encoding):
    text = (
        'Date;Name\r\n# 2030\r\n2030-12-24;"Réveillon"\r\n\r\n2030-08-01 / 2030-08-14 Summer break\r\n2030-12-31,\r\n'
    )
    days = {"2030-08-01/2030-08-14": "Summer break", "2030-12-24": "Réveillon", "2030-12-31": ""}
    assert read(text.encode(encoding)) == (days, "")


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"", "has no days"),
        (b"2030-12-24\n31.12.2030\n", "line 2 has '31.12.2030'"),
        (b"2030-08-01,2030-08-14\n", "line 1 has several dates"),
        (b"2030-12-24 R\xe9veillon\n", "--encoding cp1252"),
        (ical(), "has no days"),
        (ical(DAY)[:-10], "cut off"),
        (ical("DTSTART;VALUE=DATE:20301332|SUMMARY:Odd"), "'Odd' has a wrong DTSTART"),
        (ical("SUMMARY:Odd"), "'Odd' cannot be read"),
        (ical(f"{DAY}|RRULE:FREQ=SECONDLY"), "repeats more than"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_wrong_file_is_refused(read, content, message):
    with pytest.raises(UsageError, match=message):
        read(content)


@on("sqlite")
def test_a_calendar_from_its_start_to_its_delete(user_store):
    def rota(line, code=0, stdin=None):
        done = CliRunner().invoke(
            app, ["calendars", *shlex.split(line)], env={"ROTA_STORE": user_store.url}, input=stdin
        )
        assert done.exit_code == code, done.output
        return done.output

    rota("set office --base FR --weekend sun --file - --open 2051-07-14", stdin=ical(f"{DAY}|SUMMARY:Eve"))
    with Client.open(user_store.url) as client:
        when = cron("0 9 2 1 *", calendar="office", roll="next", start="2051-01-01")
        client.submit(Call("send", {}, "mail"), when, name="report")
        assert "moved the next tick of 1 schedule" in rota("add office --closed '2051-01-02=Bridge day'")
        assert client.next_ticks("report", 1)[0].date() == date(2051, 1, 3)
        assert "would be empty" in rota("set office", 2)
        closed = {"2030-12-24": "Eve", "2051-01-02": "Bridge day"}
        stored = {"name": "office", "base": "FR", "weekend": ["sun"], "closed": closed, "open": {"2051-07-14": ""}}
        assert json.loads(rota("list --json")) == stored
        assert all(word in rota("show office --year 2051") for word in ("Bridge day", "Christmas Day", "(open)"))
        assert "did you mean 'office'" in rota("add ofice --closed 2051-01-03", 1)
        assert "in use by report" in rota("delete office", 1)
        client.cancel("report")
    rota("delete office")
    assert "there are no stored calendars" in rota("list")


def test_a_code_needs_no_store():
    done = CliRunner().invoke(app, ["calendars", "show", "DE-BE", "--year", "2030"], env={"ROTA_STORE": None})
    assert "2030-03-08  Friday" in done.output
