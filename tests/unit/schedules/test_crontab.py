"""Crontabs as they occur in practice: with variables, `%`, a user column, CRLF, or no final newline."""

import json
import time

import pytest
from rota.cli.files.crontab import Entry, Remark, read_crontab
from rota.cli.main import app
from typer.testing import CliRunner


def read(text, **options):
    return list(read_crontab(text, **options))


def the_entry(text, **options):
    (entry,) = (each for each in read(text, **options) if isinstance(each, Entry))
    return entry


def test_variables_apply_to_the_lines_below_them():
    first, second, third = read("1 * * * * a\nPATH=/opt/bin\n'X' = \" y \"\n2 * * * * b\nPATH=\n3 * * * * c")
    assert [first.env, second.env, third.env] == [{}, {"PATH": "/opt/bin", "X": " y "}, {"PATH": "", "X": " y "}]
    assert [first.line, second.line, third.line] == [1, 4, 6]


def test_a_time_zone_and_a_random_delay_apply_to_the_lines_below_them():
    first, second = read("0 9 * * * a\nCRON_TZ=Asia/Tokyo\nRANDOM_DELAY=45\n0 9 * * * b", tz="Europe/Paris")
    assert [first.schedule.tz, second.schedule.tz] == ["Europe/Paris", "Asia/Tokyo"]
    assert [first.schedule.jitter, second.schedule.jitter] == [0, 2700]


def test_lines_below_an_unknown_time_zone_are_rejected_until_the_next_zone():
    zone, below, entry = read("CRON_TZ=Asia/Tokio\n0 9 * * * a\nCRON_TZ=UTC\n0 9 * * * b")
    assert (zone.line, "did you mean 'Asia/Tokyo'" in zone.why) == (1, True)
    assert (below.line, "CRON_TZ in line 1" in below.why) == (2, True)
    assert entry.line == 4


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("date", ("date", "")),
        (r"date +\%d", ("date +%d", "")),
        ("mail -s hi root%Dear root,%%bye", ("mail -s hi root", "Dear root,\n\nbye\n")),
        (r"a\%b%c\%d", ("a%b", "c%d\n")),
        ("FOO=bar run  --x  # no comment", ("FOO=bar run  --x  # no comment", "")),
    ],
)
def test_the_text_after_a_percent_sign_is_the_commands_input(command, expected):
    entry = the_entry(f"0 0 * * * {command}")
    assert (entry.command, entry.stdin) == expected


def test_a_system_crontab_names_the_user_before_the_command():
    entry = the_entry("17 *\t* * *\troot\tcd / && run-parts\r\n", system=True)
    assert (entry.schedule.cron, entry.user, entry.command) == ("17 * * * *", "root", "cd / && run-parts")
    assert "no command after the user" in read("@daily root", system=True)[0].why


def test_blank_lines_and_comments_are_skipped():
    assert [each.line for each in read("\n# a\n  # 0 0 * * * x\n\t@daily x\n\n@hourly y")] == [4, 6]


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("@reboot x", "a cluster of schedulers has no reboot"),
        ("0 22, 10 * * * x", "'22,' in the hour has a comma without a value"),
        ("0 0 31 2 * x", "never fires"),
        ("0 0 * * *", "there is no command"),
        ("hello", "neither NAME=value nor five fields"),
        ("0 0 * * * caf\udce9", "not valid UTF-8"),
    ],
)
def test_an_unusable_line_is_rejected_with_a_reason(line, reason):
    (refused,) = read(line)
    assert isinstance(refused, Remark)
    assert refused.refused
    assert reason in refused.why


def test_a_moved_line_keeps_its_name_and_a_duplicate_gets_a_number():
    def names(text):
        done = CliRunner().invoke(app, ["import", "crontab", "-", "--dry-run", "--json"], input=text)
        assert done.exit_code == 0
        return [row["name"] for row in map(json.loads, done.output.splitlines())]

    one, two = names("0 1 * * * a\n0 2 * * * b\n")
    assert names("# moved\n0 2 * * * b\n0 1 * * * a\n") == [two, one]
    assert names("0 1 * * * a\n0 1 * * * a\n") == [one, f"{one}-2"]
    assert names("0 1 * * * a\n") != names("X=1\n0 1 * * * a\n")


def test_names_stay_the_same_between_releases():
    assert the_entry("0 2 * * * root echo 'a\tb'%x%", system=True).digest() == "2b5245ef9a"


@pytest.mark.parametrize(
    ("line", "system", "expected"),
    [
        ("0 2 * * * -n true", False, ("0 2 * * *", "true", "")),
        ("-0 2 * * * root -n true", True, ("0 2 * * *", "true", "")),
        ("-@daily true", False, ("@daily", "true", "")),
        ("0 2 * * * root echo 'a\tb'", True, ("0 2 * * *", "echo 'a\tb'", "")),
        ("0 2 * JULY Monday 7z a", False, ("0 2 * JUL Mon", "7z a", "")),
        ("0 2 * * * cat%Joe,%%bye%", False, ("0 2 * * *", "cat", "Joe,\n\nbye\n")),
        (r"0 2 * * * echo \\%a", False, ("0 2 * * *", r"echo \\", "a\n")),
        ("7~7 2 * * * true", False, ("7 2 * * *", "true", "")),
    ],
)
def test_a_line_has_the_meaning_that_cron_gives_it(line, system, expected):
    entry = the_entry(line, system=system)
    assert (entry.schedule.cron, entry.command, entry.stdin) == expected


def test_a_random_range_spreads_lines_and_is_the_same_at_each_import():
    text = "".join(f"6~15 ~ ~ * * job{n}\n" for n in range(200))
    assert read(text) == read(text)
    assert {int(each.schedule.cron.split()[0]) for each in read(text)} == set(range(6, 16))


@pytest.mark.parametrize(
    ("line", "system", "reason"),
    [
        ("*/10 * * * * * true", False, "has 6 fields"),
        ("0 0 2 * * MON-FRI root true", True, "has 6 fields"),
        ("0 0 2 * * mon root true", True, "has 6 fields"),
        ("0 0 2 * * ? 2030 true", False, "has 7 fields"),
        ("17 * * * * root cd / && true", False, "give --system"),
        ("17 * * * * /usr/bin/env true", True, "leave out --system"),
        ("17 * * * * cd / && true", True, "leave out --system"),
        ("15~6 * * * * true", False, "descends"),
        ("RANDOM_DELAY=1h3", False, "a number of minutes"),
    ],
)
def test_a_line_that_means_something_else_is_rejected(line, system, reason):
    (remark,) = read(line, system=system)
    assert remark.refused
    assert reason in remark.why


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("no-such-user /bin/true", "may be a user"),
        ("tar cf x-$(date +%F).tar .", "for a percent sign"),
        ("echo \u201chi\u201d", "type it again"),
        ("true \\", "join the lines"),
    ],
)
def test_a_doubtful_command_gets_advice(command, expected):
    assert expected in the_entry(f"@daily {command}").advice[0]
    assert the_entry("@daily env /bin/true").advice == []


@pytest.mark.parametrize(
    ("host", "options", "rejected"),
    [
        ("EST5EDT", [], True),
        ("GMT0BST,M3.5.0,M10.5.0", [], True),
        ("EST5EDT", ["--tz", "utc"], False),
        ("UTC0", [], False),
    ],
)
def test_a_host_outside_utc_rejects_a_line_unless_the_zone_is_given(host, options, rejected):
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("TZ", host)
            time.tzset()
            done = CliRunner().invoke(app, ["import", "crontab", "-", "--dry-run", *options], input=b"0 2 * * * true")
    finally:
        time.tzset()
    assert (done.exit_code, "give --tz" in done.output) == (rejected, rejected)


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"], ids=["lf", "crlf", "cr"])
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_saved_file_gives_the_same_schedules(end, encoding):
    def imported(data):
        return CliRunner().invoke(app, ["import", "crontab", "-", "--dry-run", "--tz", "UTC"], input=data).output

    text = "# nightly\nCITY=Łódź\n0 2 * * * echo é\n@daily true\n"
    assert imported(text.replace("\n", end).encode(encoding)) == imported(text.encode())
    assert imported(text.encode()).count("would be imported") == 2


def test_two_backslashes_get_advice_because_the_crons_differ():
    entry = the_entry(r"0 2 * * * printf 'a\\b'")
    assert entry.command == r"printf 'a\\b'"
    assert "Debian's cron passes on only one" in entry.advice[0]
