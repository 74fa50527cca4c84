"""Reads text files as people save them: with a byte order mark, as UTF-16, in a code page, with any line ends.

The bytes themselves reveal the Unicode encodings. They do not reveal a code page: the byte E9 is é in Windows-1252, й in
Windows-1251 and È in Mac Roman. So Rota never guesses one, and asks for `--encoding`.
"""

from __future__ import annotations

import codecs
import io
import re
import sys
from contextlib import nullcontext
from itertools import chain
from pathlib import Path
from typing import IO, TYPE_CHECKING

from rota.sched.base.errors import UsageError
from rota.sched.base.sizes import HIGHEST_LIMIT, args_limit

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

_BLOCK = 65536
_MARKS = (  # the mark of UTF-32-LE begins with that of UTF-16-LE
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
    (codecs.BOM_UTF8, "utf-8"),
)
_UNMARKED = (  # a first character of ASCII, with its zero bytes
    (rb"[^\0]\0\0\0", "utf-32-le"),
    (rb"\0\0\0[^\0]", "utf-32-be"),
    (rb"[^\0]\0", "utf-16-le"),
    (rb"\0[^\0]", "utf-16-be"),
)
_NO_TEXT = (
    (b"PK\x03\x04", "a workbook or a ZIP archive: save it as CSV UTF-8, or unpack it"),
    (b"\xd0\xcf\x11\xe0", "an Excel or Word document: save it as CSV UTF-8, or as plain text"),
    (b"\x1f\x8b", "compressed with gzip: unpack it, or pipe it in with zcat"),
    (b"{\\rtf", "rich text: save it as plain text"),
    (b"%PDF-", "a PDF document: give a plain text file"),
)
_CODE_PAGES = ("cp125", "cp437", "cp85", "iso8859", "mac-", "koi8")
_UNDECODED = re.compile("[\0\udc00-\udcff]")


def _escape(error: UnicodeError) -> tuple[str, int]:
    """Like `surrogateescape`, but also for the bytes below 128 that a broken UTF-16 file has."""
    assert isinstance(error, UnicodeDecodeError)
    return "".join(chr(0xDC00 + byte) for byte in error.object[error.start : error.end]), error.end


codecs.register_error("rota.escape", _escape)


def shown(file: str) -> str:
    """The name of a file in messages."""
    return "stdin" if file == "-" else file


def lines(file: str, encoding: str | None = None, *, ends: bool = False, strict: bool = True) -> Iterator[str]:
    """Yields the lines of a file, in constant memory. A line ends with LF, CRLF or CR.

    Args:
        file: A path, or `-` for stdin.
        encoding: The value of `--encoding`. A byte order mark overrides it.
        ends: Whether lines keep their ends, as the module `csv` needs.
        strict: If False, a line that cannot be decoded is yielded too, with surrogates for its bytes. The caller may skip
            such a line, as a comment, and has to check the others with `undecoded`.

    Raises:
        UsageError: The file cannot be read, is not text, or has a line that is too long or cannot be decoded.
    """
    most = HIGHEST_LIMIT + 6 * args_limit()  # room for an ignored column, and for arguments with each character escaped
    try:
        with nullcontext(sys.stdin.buffer) if file == "-" else Path(file).open("rb") as source:
            for number, line in enumerate(_split(_decoded(source, shown(file), encoding), most), 1):
                if len(line) > most:
                    remedy = "write each job on a line of its own, and pass a reference to large data"
                    raise UsageError(f"{shown(file)}, line {number}: it has more than {most} characters: {remedy}")
                if strict and (problem := undecoded(line, encoding)):
                    raise UsageError(f"{shown(file)}, line {number}: {problem}")
                if line != "\x1a":  # DOS programs end a file with Ctrl-Z
                    # `cat` leaves the byte order mark of each file at the start of a line.
                    yield (line if ends else line.rstrip("\r\n")).lstrip("\ufeff")
    except OSError as error:
        raise UsageError(f"{shown(file)}: {error.strerror}") from None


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


def _decoded(source: IO[bytes], name: str, encoding: str | None) -> Iterator[str]:
    """Yields the text in pieces, each as soon as it arrives: a program may wait for the answer to a line."""
    read = getattr(source, "read1", source.read)
    head = read(_BLOCK)
    while len(head) < 4 and not head.endswith(b"\n") and (more := read(_BLOCK)):
        head += more
    for start, kind in _NO_TEXT:
        if head.startswith(start):
            raise UsageError(f"{name} is {kind}")
    codec = _encoding(head, encoding)
    decoder, unsure = codecs.getincrementaldecoder(codec)("rota.escape"), codec.startswith(_CODE_PAGES)
    for block in chain([head], iter(lambda: read(_BLOCK), b"") if head else ()):
        if unsure and not block.isascii():
            unsure = False
            _refuse_utf8(block, name, encoding)
        yield decoder.decode(block)
    yield decoder.decode(b"", final=True)


def _refuse_utf8(block: bytes, name: str, encoding: str | None) -> None:
    """Raises UsageError if a block is valid UTF-8 although the user has named a code page.

    Text in a code page is almost never valid UTF-8. A character that is cut at either end of the block is ignored.
    """
    text = block.decode(errors="replace").strip("\ufffd")
    if "\ufffd" not in text and (found := re.search(r"\w{0,12}[^\0-\x7f]\w{0,12}", text)):
        raise UsageError(f"{name} is UTF-8, and --encoding {encoding} would garble {found[0]!r}: leave --encoding out")


def _encoding(head: bytes, given: str | None) -> str:
    """Chooses the codec for a file that starts with `head`."""
    named = _codec(given) if given else None
    if marked := next((codec for mark, codec in _MARKS if head.startswith(mark)), None):
        return marked
    unmarked = next((codec for start, codec in _UNMARKED if re.match(start, head)), None)
    if named in ("utf-16", "utf-32"):  # Python's decoders of these names need a mark
        return unmarked or f"{named}-le"
    return named or unmarked or "utf-8"


def _codec(name: str) -> str:
    try:
        io.TextIOWrapper(io.BytesIO(), name)  # refuses codecs that give no text, such as base64
    except (LookupError, ValueError):
        raise UsageError(f"--encoding is {name!r}: give an encoding such as utf-8, cp1252 or mac-roman") from None
    codec = codecs.lookup(name).name
    # Files that people call Latin-1 have € and curly quotes where Latin-1 has control codes. Browsers do the same.
    return "cp1252" if codec == "iso8859-1" else codec


def _split(pieces: Iterable[str], most: int) -> Iterator[str]:
    """Yields lines with their ends. `str.splitlines` would also split at characters such as U+2028, which JSON allows.

    A line with more than `most` characters is cut, and is the last.
    """
    begun: list[str] = []
    size = 0
    for piece in pieces:
        begun.append(piece)
        size += len(piece)
        if "\n" in piece or "\r" in piece:
            whole = io.StringIO("".join(begun), newline="").readlines()
            begun = [] if whole[-1].endswith("\n") else [whole.pop()]  # an LF may follow a CR
            size = sum(map(len, begun))
            yield from whole
        elif size > most:
            break
    yield from io.StringIO("".join(begun), newline="")
