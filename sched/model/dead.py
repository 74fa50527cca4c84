"""Filters for dead runs, and the results of redriving or discarding them. Pure."""

import re
from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass, field
from datetime import datetime
from functools import lru_cache
from typing import NamedTuple

from rota.sched.base.arguments import MOST
from rota.sched.base.ids import RunKey
from rota.sched.base.storable import loads
from rota.sched.model.edits import with_args
from rota.sched.model.filters import Selection, one_line
from rota.sched.model.refusals import WORDS
lazy from rota.sched.model.access import Sender

# These patterns remove hosts, addresses, paths and ids from a reason (`cause_of`), so that similar deaths form one
# group. They mean the same in Python and in Postgres, which builds its SQL from them (`postgres/causes.py`). So they
# have no classes that depend on a locale, no lookarounds, and no alternatives that could end in different places.

READ, KEPT = 1_000, 200
"""A cause is derived from the first READ characters of the reason, and has at most KEPT characters."""

_QUOTES = r"\u0022\u0027"
PHRASES = (
    (rf"[{_QUOTES}](?:/|[A-Za-z]:\\)[^{_QUOTES}]*[{_QUOTES}]", "0"),  # a quoted path, which can have spaces
    (rf"([Hh]ost(?: ?name)?|[Ss]erver(?: at| on)?|resolve| id| ID) [{_QUOTES}][^ ]*", r"\1 0"),
    (r"([Cc]onnection to) [^ ]+ (timed out)", r"\1 0 \2"),
    (r"((?:^| )[Hh]ost(?:name)?:) [^ ]+", r"\1 0"),
)
"""Patterns that span words, each with its replacement. A replacement has the digit 0, so the word later becomes `#`."""

_MARKS = (
    "[0-9]",
    "/[a-z]|/[^ ]{2}",  # a path or URL, but not I/O
    r"[A-Za-z]:\\|\\\\",  # a path of Windows
    "[^ ]@[^ ]",
    "localhost",
    "(?:host|hostname|server|address|path|file|id)=",
    "[a-f]{8}|[A-F]{8}|[a-fA-F]{2}:[a-fA-F]{2}:|[a-f]{4}:[a-f:]",  # hexadecimal, by chance without a digit
    "[a-z]_[a-z]*[A-Z]",  # cus_NffrFeUf
)
_DOTTED = r"[^ .]\.(?:[a-z]{2,}|[A-Z]{2,})(?:\.|[^A-Za-z_(. ][^ ]*|\.[^A-Za-z ][^ ]*)?"
"""Matches the end of a host name or file name. It does not match the names of classes and calls."""
VARIES = f"(?:(?:{'|'.join(_MARKS)})[^ ]*|{_DOTTED}) "
"""Matches the end of a word that differs from run to run, with the space after it."""

EXACT = " [v2]"
"""A suffix that makes the filter `cause` match only by `cause_of`, and not by `numbered`.

A cause gets it if the same text is the `numbered` form of other runs, which the filter would otherwise select, too.
Neither form ever contains a digit, so the suffix cannot occur by chance.
"""

_TO_ZERO = str.maketrans("123456789", "000000000")


def cause_of(reason: str) -> str:
    """The cause of death: `user 7 is unknown to db.example.com` becomes `user # is unknown to #`.

    It is one line and never empty, so that it can pass through a form or a shell and still select its runs.
    """
    return _cause(reason[:READ].translate(_TO_ZERO))


@lru_cache(maxsize=10_000)
def _cause(reason: str) -> str:
    text = one_line(reason)
    for pattern, replacement in PHRASES:  # not compiled at import, for which every sender would wait
        text = re.sub(pattern, replacement, text)
    return " ".join(["#" if "0" in word else _word(word) for word in text.split()])[:KEPT].rstrip() or "#"


@lru_cache(maxsize=10_000)
def _word(word: str) -> str:
    return "#" if re.search(VARIES, f"{word} ") else word


def numbered(reason: str) -> str:
    """Returns the older form of a cause, which replaces only words with a digit.

    Users have such texts in their scripts.
    """
    return _numbered(reason[:KEPT].translate(_TO_ZERO))


@lru_cache(maxsize=10_000)
def _numbered(reason: str) -> str:
    return " ".join(["#" if "0" in word else word for word in reason.split()]) or "#"


def has_cause(reason: str, cause: str) -> bool:
    """Whether the filter `cause` selects a run with this reason."""
    return cause_of(reason) == cause.replace(EXACT, "") or numbered(reason) == cause


PORTION, LEAST_PORTION = 500, 100
"""The most dead runs that one transaction reads, without a rate and with a low one."""

ALIVE, SPARED, ELSEWHERE = (WORDS[kind] for kind in ("alive", "spared", "elsewhere"))


def mentions(text: str, reason: str | None, errors: object) -> bool:
    """Whether a run's reason or a text in one of its errors contains a text. Case does not matter."""
    entries = [each for each in errors if isinstance(each, dict)] if isinstance(errors, list) else []
    values = (value for entry in entries for value in entry.values())
    return any(isinstance(each, str) and text.lower() in each.lower() for each in (reason, *values))


class DeadRow(NamedTuple):
    """A dead run.

    matches: whether its reason or errors contain the text of the filter.
    redrives: how often it was redriven.
    revived: whether a live run exists again for the same job and scheduled time (tick).
    failed_after_commit: whether its handler failed after `ctx.transaction()` had committed, so that the run has taken effect.
    args: its arguments, as JSON text. A store may replace large ones by LEFT_OUT_JSON.
    acted_outside: see `has_acted_outside`.
    """

    job_id: str
    scheduled_for: str
    died_at: datetime
    handler: str
    matches: bool
    redrives: int
    revived: bool
    failed_after_commit: bool = False
    args: str = "{}"
    order_key: str | None = None
    acted_outside: bool = False
    has_checkpoint: bool = False

    @property
    def key(self) -> RunKey:
        return RunKey(self.job_id, self.scheduled_for)


FormerKeys = dict[str, tuple[object, str | None]]
"""For each dead job that has lost its job key to `on_conflict="keep"`, that key and the job that has it now."""


@dataclass(slots=True)
class Earlier:
    """What the earlier batches of a request have decided. A batch cannot read that, because refusals and dry runs store nothing."""

    runs: set[RunKey] = field(default_factory=set)
    children: set[RunKey] = field(default_factory=set)
    taken: set[RunKey] = field(default_factory=set)
    """These two, and the discarded children."""
    jobs: set[str] = field(default_factory=set)
    """The jobs of `runs` and `children`."""
    left: set[RunKey] = field(default_factory=set)
    keys_back: FormerKeys = field(default_factory=dict)

    def __contains__(self, key: RunKey) -> bool:
        return key in self.taken or key in self.left

    def add(self, batch: DeadResult) -> None:
        self.runs.update(batch.runs)
        self.children.update(batch.children)
        self.taken.update(batch.runs, batch.children, batch.discarded)
        self.jobs.update(key.job_id for key in (*batch.runs, *batch.children))
        self.left.update(
            key for key in batch.left if batch.kinds.get(key) != "not_included"
        )  # a later batch may select it
        self.keys_back |= batch.keys_back


@dataclass(frozen=True, slots=True)
class DeadFilter(Selection):
    """Selects dead runs: those in `keys`, or all runs that match every other field. The oldest death comes first."""

    keys: Sequence[RunKey] = ()
    """Named runs. The job of each can be a full id or the name of a schedule."""
    _: KW_ONLY
    members: bool = False
    """The `keys` are the members of a job, so the user has not named them."""
    max_redrives: int | None = None
    """Skips runs that were redriven at least this many times."""
    limit: int = MOST
    """The most runs to take."""
    sender: Sender | None = None
    """Skips runs that this AMQP user may not redrive."""
    portion: int = PORTION
    """The most runs that one transaction reads."""
    after: tuple[datetime, RunKey] | None = None
    """The time of death and the key of the last run in the previous batch."""
    ready_from: datetime | None = None
    """The earliest time at which to publish this batch's first run, so that a redrive keeps its rate across batches."""
    earlier: Earlier = field(default_factory=Earlier, repr=False, compare=False)
    """The client adds each batch to this after its commit."""


@dataclass(frozen=True, slots=True)
class Redrive:
    """The options of a redrive."""

    by: str
    """The name of the user. Each run records it in its lineage, the list of its redrives."""
    args: str | None = None
    """New arguments for the runs, as JSON text."""
    per_second: float | None = None
    """The rate at which schedulers publish the runs."""
    arg: str | None = None
    """New values for some arguments, as JSON text."""
    from_step: str | None = None
    """The runs repeat this step and the later ones. A run that has no such step stays dead."""
    id: str | None = None
    """Redrives with the same id skip the runs that have died again since the first of them began."""
    delivery: str | None = None
    """A short name for a newly published copy, which gets the whole limit once. Other copies get what is left of it."""
    first: datetime | None = None
    """When the first copy began. The store sets it for the later ones, and for their redrives of children."""
    still_wanted: bool = False
    """The user wants the runs although they may do work twice, or work that was undone."""

    @property
    def changes_runs(self) -> bool:
        """Whether the runs get new arguments, or repeat steps."""
        return bool(self.args or self.arg or self.from_step)

    def args_after(self, old: str) -> str | None:
        """The new arguments of a run, as JSON text. None if they stay."""
        return with_args(old, loads(self.arg)) if self.arg else self.args


@dataclass(slots=True)
class DeadResult:
    """The result of a redrive or discard, or of one batch of it."""

    runs: list[RunKey] = field(default_factory=list)
    """The runs that were redriven or discarded. With filters, the oldest death comes first."""
    left: dict[RunKey, str] = field(default_factory=dict)
    """The matching runs that stay dead, each with the reason."""
    misfits: set[str] = field(default_factory=set)
    """The reasons in `left` that say that a handler cannot take the new arguments."""
    more: bool = False
    """Whether more runs match beyond the limit."""
    read: int = 0
    """The number of dead runs that a filter has read in this batch. 0 in the final result."""
    total: int = 0
    """The number of dead runs that a filter has to read. Only the first batch and the final result have it."""
    rest: DeadFilter | None = None
    """The filter for the next batch. None after the last one."""
    dropped: set[str] = field(default_factory=set)
    """The names of the stored arguments that `args` has removed from redriven runs."""
    duplicate: bool = False
    """Whether Rota has seen this AMQP command before."""
    kinds: dict[RunKey, str] = field(default_factory=dict)
    """For scripts, the kind of each reason in `left`, such as `spared` for a run that has reached `max_redrives`."""
    children: list[RunKey] = field(default_factory=list)
    """The further dead runs that were redriven with their parents."""
    discarded: list[RunKey] = field(default_factory=list)
    """The dead children that a redrive has discarded, because it repeats their call, or because their parent has gone on."""
    keys_back: FormerKeys = field(default_factory=dict, repr=False)
    """The jobs that got their job keys back in this batch. Empty in the final result."""

    def __len__(self) -> int:
        return len(self.runs)
