"""Reads text files as people save them: with a byte order mark, as UTF-16, in a code page, with any line ends.

The bytes themselves reveal the Unicode encodings. They do not reveal a code page: the byte E9 is é in Windows-1252, й in
Windows-1251 and È in Mac Roman. So chardet chooses only among the former, and Rota asks for `--encoding` otherwise.
"""

import codecs
import io
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from rota.sched.base.errors import UsageError
from rota.sched.base.sizes import HIGHEST_LIMIT, args_limit
lazy import chardet

_SAMPLE = 200_000
"""The most bytes by which chardet recognises a file."""
_UNICODE = ("utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "utf-32-le", "utf-32-be")
_NO_MARKUP = bytes.maketrans(b"<#", b"  ")
"""chardet would believe a `<meta charset>` or a `# coding:`, although it only describes one value of the file."""
_UNDECODED = re.compile("[\0\udc00-\udcff]")


def shown(file: str) -> str:
    """The name of a file in messages."""
    return "stdin" if file == "-" else file


def lines(file: str, encoding: str | None = None, *, ends: bool = False, strict: bool = True) -> Iterator[str]:
    """Yields the lines of a file, in constant memory. A line ends with LF, CRLF or CR.

    Args:
        file: A path, or `-` for stdin.
        encoding: The value of `--encoding`. It applies unless the file is plainly in a Unicode encoding.
        ends: Whether lines keep their ends, as the module `csv` needs.
        strict: If False, a line that cannot be decoded is yielded too, with surrogates for its bytes. The caller may skip
            such a line, as a comment, and has to check the others with `undecoded`.

    Raises:
        UsageError: The file cannot be read, is not text, or has a line that is too long or cannot be decoded.
    """
    name = shown(file)
    most = HIGHEST_LIMIT + 6 * args_limit()  # room for an ignored column, and for arguments with each character escaped
    try:
        raw: Any = getattr(sys.stdin.buffer, "raw", sys.stdin.buffer) if file == "-" else Path(file).open("rb", 0)  # noqa: SIM115
        with io.BufferedReader(raw, _SAMPLE) as source, _as_text(source, name, encoding) as text:
            for number, line in enumerate(iter(lambda: text.readline(most + 1), ""), 1):
                if len(line) > most:
                    remedy = "write each job on a line of its own, and pass a reference to large data"
                    raise UsageError(f"{name}, line {number}: it has more than {most} characters: {remedy}")
                if strict and (problem := undecoded(line, encoding)):
                    raise UsageError(f"{name}, line {number}: {problem}")
                if line != "\x1a":  # DOS programs end a file with Ctrl-Z
                    # `cat` leaves the byte order mark of each file at the start of a line.
                    yield (line if ends else line.rstrip("\r\n")).lstrip("\ufeff")
    except OSError as error:
        raise UsageError(f"{name}: {error.strerror}") from None
    except UnicodeError as error:
        raise UsageError(f"{name} is damaged, or has another encoding ({error}): save it again as UTF-8") from None


def _as_text(source: io.BufferedReader, name: str, encoding: str | None) -> io.TextIOWrapper:
    named = _codec(encoding or "utf-8")
    # `peek` returns the bytes that have arrived, and does not wait for more: a program may wait for the answer to a line.
    sample = source.peek().translate(_NO_MARKUP)
    found = chardet.detect(sample, include_encodings=("ascii", *_UNICODE), no_match_encoding=None, compat_names=False)
    if (kind := found["mime_type"]) not in {"text/plain", "application/octet-stream"}:
        raise UsageError(f"{name} is not plain text, but {kind}: save it as CSV UTF-8 or as plain text, or unpack it")
    # ASCII at the start says nothing about the rest.
    sure = found["confidence"] > 0.5 and found["encoding"] in _UNICODE
    return io.TextIOWrapper(source, found["encoding"] if sure else named, "surrogateescape", newline="")


def _codec(name: str) -> str:
    try:
        io.TextIOWrapper(io.BytesIO(), name)  # refuses codecs that give no text, such as base64
    except LookupError, ValueError:
        raise UsageError(f"--encoding is {name!r}: give an encoding such as utf-8, cp1252 or mac-roman") from None
    # Files that people call Latin-1 have € and curly quotes where Latin-1 has control codes. Browsers do the same.
    return "cp1252" if codecs.lookup(name).name == "iso8859-1" else name


def undecoded(line: str, encoding: str | None = None) -> str | None:
    """Returns the cause and the remedy if a line has bytes that could not be decoded."""
    found = _UNDECODED.search(line)
    if found is None:
        return None
    if found[0] == "\0":
        return "it has a zero byte, so the file is damaged or is not text. For UTF-16, give --encoding utf-16-le"
    near = line[max(0, found.start() - 12) : found.end() + 12].strip()
    western = _UNDECODED.sub(lambda byte: bytes([ord(byte[0]) & 0xFF]).decode("cp1252", "replace"), near)
    return (
        f"the byte {ord(found[0]) & 0xFF:02X} is not valid {encoding or 'UTF-8'}. Save the file as UTF-8, or name its "
        f"encoding: with --encoding cp1252 (Windows in Western Europe and America), the text reads {western!r}"
    )
