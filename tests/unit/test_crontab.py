"""Crontabs as they occur in practice: with variables, `%`, a user column, CRLF, or no final newline."""

import json

import pytest
from rota.cli.commands.import_crontab import Entry, Remark, read_crontab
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
        ("0 0 * * * caf\udce9", "not UTF-8"),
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
