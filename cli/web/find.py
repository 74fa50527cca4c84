"""Gathers the screen behind the search field: the job that a text identifies, or else its matches in all lists."""

import asyncio
from typing import NoReturn
from urllib.parse import urlencode

from rota.cli.web.filters import filled
from rota.cli.web.paging import Rows, read_page
from rota.cli.web.run_lists import LISTS
from rota.sched.base.errors import NotFound, Refused, UsageError
from rota.sched.store.common.find_job import Ambiguous
from starlette.exceptions import HTTPException
lazy from rota.cli.web.connections import Context, Desk, Query
lazy from rota.sched.store.views import RowKind

SHOWN = 10
"""The most rows that the screen shows of each list."""
SCANS = 5
"""The most scans of each list for a page after the first. The first page takes one scan, so that it appears at once."""
SURE = 12
"""A text of this length is not the start of an id by chance, as a short order number can be."""


async def find(desk: Desk, query: Query) -> Context:
    """Opens the job that has the text as its id, name or key. Otherwise searches all lists for the text.

    An order key or the start of an id opens its job only if nothing else matches. The address of a later page has the cursor of
    each list whose search has stopped, under that list's name.
    """
    text, client = query.get("q", "").strip(), desk.client
    if not text:
        return {"command": "", "pages": {}}
    namesakes: list[str] = []
    try:
        await client.get(text)
    except Ambiguous as error:
        namesakes = [*error.jobs]
    except NotFound, Refused, UsageError:
        pass
    else:
        _open(text)
    kinds: dict[str, RowKind] = {name: of.kind for name, of in LISTS.items()} | {"schedules": "schedule"}
    cursors = filled(query, kinds)
    kinds, scans = ({name: kinds[name] for name in cursors}, SCANS) if cursors else (kinds, 1)
    found = await asyncio.gather(
        *(
            read_page(desk, Rows(kind, {"search": text}), SHOWN, cursors.get(name), scans)
            for name, kind in kinds.items()
        )
    )
    guess, doubt = None, ""
    try:
        guess = None if namesakes else await client.search(text)
    except Refused as error:
        doubt = str(error)
    if guess and not any(page.rows or (page.stopped and len(text) < SURE) for page in found):
        _open(guess)
    pages = dict(zip(kinds, found, strict=True))
    shown: Context = {"text": text, "pages": pages, "guess": guess, "doubt": doubt, "later": bool(cursors)}
    shown["onward"] = {name: page.after for name, page in pages.items() if page.stopped}
    return {"command": "", "namesakes": namesakes[:SHOWN], "all_namesakes": len(namesakes), **shown}


def _open(target: str) -> NoReturn:
    """Redirects to the page of a job. The address is relative, so it keeps the console's prefix."""
    raise HTTPException(303, headers={"Location": f"job?{urlencode({'id': target})}"})
