"""Implements `Client.jobs`, `runs` and the other lists: builds the store's filter, and iterates over its pages."""

from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Awaitable,
    Callable,
    Generator,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, date, datetime, time
from operator import itemgetter
from typing import Any

from rota.sched.base.arguments import check_count, check_flags, quoted
from rota.sched.base.errors import NotFound, UsageError
from rota.sched.base.ids import NAME, id_range, split_run
from rota.sched.client.plans import Plan, named
from rota.sched.model.filters import JOB_FILTERS, LIVE_FILTERS, RUN_FILTERS, Selection, checked
from rota.sched.model.hosted_tasks import name_of
from rota.sched.model.job import JobRef
from rota.sched.model.names import own_name, split_handler
from rota.sched.model.states import OUTCOMES, STATES
from rota.sched.store.common.large_args import is_brief, whole
from rota.sched.store.transaction import transaction
from rota.sched.store.views import (
    LISTED_JOB_STATES,
    CauseRow,
    DayRow,
    EndedScheduleRow,
    Filter,
    JobRow,
    Page,
    RowKind,
    RunRow,
    Timeline,
)
lazy from rota.sched.store.protocol import Store

PAGE = 1000
"""The most rows that a list without a limit reads at once."""


class Listing[T]:
    """A list that is read page by page.

    day: the day of history that is being listed. If the store no longer has it after the last page, the list may be
        incomplete, and `next_page` raises NotFound.
    """

    def __init__(self, kind: RowKind, which: Filter, day: str | None = None) -> None:
        self.kind = kind
        self.which = which
        self._day = day
        self.ended = False
        self.searched_since: str | None = None

    def next_page(self, store: Store) -> Plan[Sequence[T]]:
        """Reads the rows of the next page. A `recent` list has only one."""
        if self.which.after is None:
            self.which = yield from by_task_name(store, self.which, unannounced=True)
        page = yield from read_page(store, self.kind, self.which)
        self.which = replace(self.which, after=page.after)
        self.ended = page.after is None or self.which.recent
        self.searched_since = page.since if self.kind in {"dead", "cause", "history"} else None
        if self.ended and self._day and self._day not in {each["day"] for each in (yield from history_days(store))}:
            raise NotFound(f"there is no history of {self._day}: `rota export --list` shows the days that are kept")
        rows: list[Any] = page.rows
        return rows

    def whole(self, store: Store, row: Any) -> Plan[Any]:
        """Returns a row with the large arguments that its page has omitted. None if the row has left the list."""
        return (yield transaction(reads=True)(whole)(store, self.kind, row))


def read_page(store: Store, kind: RowKind, which: Filter) -> Plan[Page]:
    """Reads a page. Dead and ended runs get a `state`, as live runs have."""
    page: Page = yield store.find(kind, which)
    if kind in {"dead", "history"}:
        return page._replace(rows=[row | {"state": row.get("outcome", "dead")} for row in page.rows])
    return page


def by_task_name[S: "Selection"](store: Store, which: S, *, unannounced: bool = False) -> Plan[S]:
    """If the filter's handler is the name of another framework's task, replaces it with Rota's name for that task.

    A dotted name that matches a handler's full name, APP.HANDLER, stays as it is.

    unannounced: replace the name even if no worker has registered that handler in the store. This also replaces a framework's name
        of a queue. Lists set this. Requests that change jobs do not, so that their error shows the name as the user gave it.
    """
    if unannounced and which.queue and not NAME.fullmatch(which.queue):
        which = replace(which, queue=name_of(which.queue))
    if which.handler is None or name_of(which.handler) == which.handler:
        return which
    known = yield store.handlers()
    if which.handler in known:
        return which
    handler = own_name(which.handler, known)
    of_app = split_handler(which.handler)[0] in {None, *(row.app for row in known.values())}
    return replace(which, handler=handler) if handler in known or (unannounced and not of_app) else which


class _Search:
    _listing: Listing[Any]

    @property
    def searched_since(self) -> str | None:
        """The earliest time that a `recent` search of ended or dead runs covered, if it omitted older runs.

        Set with the first row.
        """
        return self._listing.searched_since


class Rows[T](_Search, Iterator[T]):
    """The rows of a list. No transaction or cursor stays open between two pages, so a loop can stop at any time.

    It reads large arguments one row at a time, when the loop reaches that row.
    """

    def __init__(self, listing: Listing[T], store: Store, do: Callable[[Plan[Any]], Any], *, brief: bool) -> None:
        def rows() -> Generator[T]:
            while not listing.ended:
                for row in do(listing.next_page(store)):
                    if brief or not is_brief(row):
                        yield row
                    elif found := do(listing.whole(store, row)):
                        yield found

        self._listing, self._rows = listing, rows()

    def __next__(self) -> T:
        return next(self._rows)

    def close(self) -> None:
        """Ends the iteration."""
        self._rows.close()


class AsyncRows[T](_Search, AsyncIterator[T]):
    """The asyncio version of `Rows`."""

    def __init__(
        self, listing: Listing[T], store: Store, do: Callable[[Plan[Any]], Awaitable[Any]], *, brief: bool
    ) -> None:
        async def rows() -> AsyncGenerator[T]:
            while not listing.ended:
                for row in await do(listing.next_page(store)):
                    if brief or not is_brief(row):
                        yield row
                    elif found := await do(listing.whole(store, row)):
                        yield found

        self._listing, self._rows = listing, rows()

    async def __anext__(self) -> T:
        return await anext(self._rows)

    async def aclose(self) -> None:
        """Ends the iteration."""
        await self._rows.aclose()


def of_jobs(
    kind: RowKind, which: Mapping[str, Any], state: str | None, limit: int | None, *, recent: bool
) -> Listing[JobRow]:
    """Lists jobs that have not ended, or only schedules. Raises UsageError for an invalid argument."""
    check_state(state, LISTED_JOB_STATES)
    return Listing(kind, _filter(checked(which, JOB_FILTERS), state, limit, recent=recent))


def of_runs(  # noqa: PLR0913 - the fields of the request
    which: Mapping[str, Any],
    state: str | None,
    limit: int | None,
    *,
    recent: bool,
    history: bool = False,
    day: date | str | None = None,
) -> Listing[RunRow]:
    """Lists live, dead or ended runs. Raises UsageError for an invalid argument."""
    check_flags(history=history)
    check_state(state, STATES + OUTCOMES)
    chosen, history = _filter(checked(which), state, limit, recent=recent), history or day is not None
    if state == "dead" and day is not None:
        raise UsageError("dead runs are not part of a day's history: select them with since and until")
    if state == "dead" or (state is None and not history and only_of_dead(which)):
        return Listing("dead", replace(chosen, state=None))
    if name := only_of_dead(which):
        raise UsageError(f"only dead runs have a {name}: give the state dead, or search other runs by error")
    if history and state in STATES:
        raise UsageError(f"history has no {state} runs: leave out history, or give an outcome as the state")
    if day is not None:
        return _of_day(_date(day), chosen)
    return Listing("history" if history or state in OUTCOMES else "run", chosen)


def _of_day(day: date, which: Filter) -> Listing[RunRow]:
    """Lists a day of history. Stores have their own way to read a whole day, but it takes no filters."""
    if which == Filter(limit=None, page=PAGE):
        return Listing("history", Filter(day=str(day)), str(day))
    first, last = (datetime.combine(day, edge, UTC) for edge in (time.min, time.max))
    within = replace(which, since=max(first, which.since or first), until=min(last, which.until or last))
    return Listing("history", within, str(day))


def _date(day: object) -> date:
    if isinstance(day, str):
        with suppress(ValueError):
            return date.fromisoformat(day)
    if isinstance(day, date) and not isinstance(day, datetime):
        return day
    raise UsageError(f"day is {quoted(day)}: give a day (UTC) such as 2026-11-30")


def of_causes(which: Mapping[str, Any], limit: int | None) -> Listing[CauseRow]:
    """Lists the causes of the latest deaths. Raises UsageError for an invalid argument."""
    return Listing("cause", _filter(checked(which), None, limit, recent=True))


def of_ended_schedules(which: Mapping[str, Any], limit: int | None) -> Listing[EndedScheduleRow]:
    """Lists the schedules that have ended. Raises UsageError for an invalid argument."""
    return Listing("ended_schedule", _filter(checked(which), None, limit, recent=False))


def timeline(store: Store, which: Mapping[str, Any], limit: int, after: str | None) -> Plan[Timeline]:
    """Carries out `Client.timeline`. The cursor is the id of the last run of a page, whose place in the order never changes."""
    check_count(limit, "limit")
    if which["tenant"] is None:
        raise UsageError("a timeline has the runs of one tenant: give a tenant, or list the runs of all with `runs`")
    chosen = Filter(**checked(which), limit=limit + 1, after=None if after is None else _checked_cursor(after))
    chosen = yield from by_task_name(store, chosen, unannounced=True)
    runs = (yield store.find("timeline", chosen)).rows
    return Timeline(runs[:limit], "{job_id}@{scheduled_for}".format_map(runs[limit - 1]) if runs[limit:] else None)


def _checked_cursor(after: str) -> str:
    with suppress(UsageError):
        job, tick = split_run(after)
        if tick and (job_id := full_id(job)):
            return f"{job_id}@{tick}"
    raise UsageError(f"after is {quoted(after)}: give the `after` of the previous page, or leave it out for the first")


def history_days(store: Store) -> Plan[list[DayRow]]:
    """Carries out `Client.history_days`."""
    days: list[DayRow] = (yield store.find("day", Filter(limit=None))).rows
    return days


def last_runs(store: Store, jobs: Iterable[str | JobRef], limit: int) -> Plan[dict[str, list[RunRow]]]:
    """Carries out `Client.last_runs`. Raises UsageError for an invalid argument."""
    check_count(limit, "limit")
    if isinstance(jobs, str | bytes | JobRef) or not isinstance(jobs, Iterable):
        raise UsageError(f"jobs is {quoted(jobs)}: give a list of full ids")
    found: dict[str, list[RunRow]] = {_checked_id(named(job)): [] for job in jobs}
    for kind in ("history", "dead") if found else ():
        for run in (yield from Listing[Any](kind, Filter(jobs=list(found), limit=limit)).next_page(store)):
            found[run["job_id"]].append(run)
    return {job: sorted(runs, key=itemgetter("scheduled_for"), reverse=True)[:limit] for job, runs in found.items()}


def _checked_id(job: object) -> str:
    if not (found := isinstance(job, str) and full_id(job)):
        raise UsageError(f"jobs has {quoted(job)}: give the full id of each job")
    return found


def full_id(text: str) -> str | None:
    """Returns a job id in its canonical form. None if the text is only a prefix, or no id at all."""
    span = id_range(text)
    return span.low if span and span.low == span.high else None


def only_of_dead(which: Mapping[str, Any]) -> str | None:
    """The name of a given filter that selects only dead runs."""
    return next((name for name in RUN_FILTERS if name not in LIVE_FILTERS and which.get(name) is not None), None)


def check_state(state: object, allowed: Sequence[str]) -> None:
    """Checks that a state is None or one of `allowed`."""
    if state is not None and state not in allowed:
        raise UsageError(f"state is {quoted(state)}: use one of {', '.join(allowed)}")


def _filter(given: Mapping[str, Any], state: str | None, limit: int | None, *, recent: bool) -> Filter:
    check_flags(recent=recent)
    if limit is not None:
        check_count(limit, "limit")
    return Filter(**given, state=state, limit=limit, recent=recent, page=None if limit or recent else PAGE)
