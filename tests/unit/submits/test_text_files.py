"""Text files are read as people save them."""

import gzip
import io
import os

import pytest
from rota.cli.files import text_files
from rota.sched.base.errors import UsageError

LINES = ["name,city", "Zoë,Łódź \u2028 😀", "", "last"]


@pytest.fixture
def read(tmp_path):
    def read(data, *args, **options):
        (tmp_path / "saved").write_bytes(data)
        return list(text_files.lines(str(tmp_path / "saved"), *args, **options))

    return read


@pytest.mark.parametrize("sample", [24, 65536])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"], ids=["lf", "crlf", "cr"])
@pytest.mark.parametrize("mark", ["", "\ufeff"], ids=["plain", "marked"])
@pytest.mark.parametrize("codec", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
def test_every_form_of_unicode_gives_the_same_lines(read, monkeypatch, codec, mark, end, sample):
    monkeypatch.setattr(text_files, "_SAMPLE", sample)
    assert read((mark + end.join(LINES)).encode(codec)) == LINES
    assert read((mark + end.join(LINES) + end).encode(codec), ends=True) == [line + end for line in LINES]


def test_a_code_page_is_never_guessed(read):
    data = "one\ncafé 5 €\n".encode("cp1252")
    with pytest.raises(UsageError, match=r"saved, line 2: the byte E9 .* --encoding cp1252 .* 'café 5 €'"):
        read(data)
    assert read(data, "Windows-1252") == read(data, "latin1") == ["one", "café 5 €"]
    assert [bool(text_files.undecoded(line)) for line in read(data, strict=False)] == [False, True]


@pytest.mark.parametrize("codec", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le"])
@pytest.mark.parametrize("option", ["cp1252", "utf-16"])
def test_a_file_that_is_plainly_unicode_overrides_the_option(read, codec, option):
    assert read("one\ncafé\n".encode(codec), option) == ["one", "café"]


@pytest.mark.parametrize("codec", ["utf-8", "utf-16", "cp1252"])
@pytest.mark.parametrize(
    "value",
    [
        '<html><meta http-equiv="Content-Type" content="text/html; charset=utf-8">',
        "<meta charset=utf-16>",
        '<?xml version="1.0" encoding="ISO-8859-1"?>',
        "# -*- coding: utf-8 -*-",
        "<!DOCTYPE html><svg/>",
        "x" * 257 + "ustar",
        "abc,ftypisom",
        "\x1b[31mred\x1b[0m ~{ +AGE-",
    ],
)
def test_a_file_is_read_whatever_its_values_say(read, value, codec):
    assert read(f"{value}\ncafé\n".encode(codec), "cp1252") == [value, "café"]


def test_the_option_holds_for_a_file_that_begins_with_much_ascii(read):
    assert read(b"one\n" * 60_000 + "café".encode("cp1252"), "cp1252")[-1] == "café"


def test_joined_files_and_the_end_mark_of_dos_leave_nothing_in_the_text(read):
    assert read("a\n".encode("utf-8-sig") + "b\r\n\x1a".encode("utf-8-sig")) == ["a", "b"]
    assert read(b"") == []


@pytest.mark.parametrize(
    ("data", "encoding", "message"),
    [
        (b"PK\x03\x04\x14\x00", None, "but application/zip: save it as CSV"),
        (gzip.compress(b"a", mtime=0), None, "but application/gzip: .* unpack it"),
        (b"one\ntw\0o", None, "line 2: it has a zero byte"),
        ("one\ntwo".encode("utf-16")[:-1], None, "is damaged.*truncated data"),
        (b"one", "klingon", "--encoding is 'klingon'"),
        (b"one", "base64", "--encoding is 'base64'"),
    ],
    ids=["xlsx", "gzip", "zero", "cut", "unknown", "binary"],
)
def test_a_refusal_names_its_cause(read, data, encoding, message):
    with pytest.raises(UsageError, match=message):
        read(data, encoding)


def test_a_dash_is_stdin_and_a_missing_file_is_named(monkeypatch, tmp_path):
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO("é\r\n".encode("utf-16"))))
    assert list(text_files.lines("-")) == ["é"]
    with pytest.raises(UsageError, match="missing: No such file"):
        list(text_files.lines(str(tmp_path / "missing")))


def test_a_line_from_a_pipe_does_not_wait_for_the_next(monkeypatch):
    reader, writer = os.pipe()
    with os.fdopen(reader) as stdin, os.fdopen(writer, "wb", 0) as program:
        monkeypatch.setattr("sys.stdin", stdin)
        lines = text_files.lines("-")
        for line in ("one", "café"):
            program.write(f"{line}\n".encode())
            assert next(lines) == line
        lines.close()


class Endless(io.RawIOBase):
    def readable(self):
        return True

    def readinto(self, buffer):
        buffer[:] = b"x" * len(buffer)
        return len(buffer)


def test_a_line_without_an_end_is_read_only_up_to_the_limit(monkeypatch):
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BufferedReader(Endless())))
    with pytest.raises(UsageError, match="stdin, line 1: it has more than 23068672 characters: write each job"):
        list(text_files.lines("-"))
