"""Sends a run's stream as server-sent events, for `rota.web.events`.

A browser's EventSource reconnects whenever a response with the status 200 ends, and sends the id of its last event. Any other
status stops it for good. So an error of the store only ends the response, and 204 stops a browser that has got the end.
"""

import asyncio
import json
import logging
import re
from collections.abc import AsyncIterator

from rota.sched.base.arguments import quoted
from rota.sched.base.errors import NotFound, RotaError, UsageError
from rota.sched.client.lists import full_id
from starlette.responses import PlainTextResponse, Response, StreamingResponse
lazy from rota.sched.client.client import AsyncClient
lazy from rota.sched.model.streams import StreamItem
lazy from starlette.requests import Request

log = logging.getLogger(__name__)

SECONDS = 20.0
"""The life of a response. uvicorn waits for open responses before it shuts down, and proxies cut off silent ones."""

_SOON, _LATER = "retry: 500\n", "retry: 3000\n"
"""The milliseconds before a browser reconnects. No empty line follows, because that would be an event without an id."""
_HEADERS = {"Cache-Control": "no-store, no-transform", "X-Accel-Buffering": "no"}
_OFFSET = re.compile(r"[0-9]{0,18}")


async def respond(client: AsyncClient, job: str, request: Request) -> Response:
    """Reads the stream's first item before the response begins, because that decides the status."""
    deadline = asyncio.get_running_loop().time() + SECONDS
    # Only an id counts. A visitor could guess a job key, and a key may name another job when the browser reconnects.
    name, at, tick = job.partition("@")
    if not (job_id := full_id(name)):
        return _not_found()
    job, last = f"{job_id}{at}{tick}", request.headers.get("last-event-id", "")
    if not _OFFSET.fullmatch(last):
        return PlainTextResponse(f"Last-Event-ID is {quoted(last)}: send the id of an event, or none", 400, _HEADERS)
    after = int(last) if last else None
    try:
        async with asyncio.timeout_at(deadline):
            first = await anext(client.stream(job, after, follow=False), None)
    except NotFound, UsageError:  # the latter for a schedule without a tick, and for a tick that is no time
        return _not_found()
    except (RotaError, TimeoutError) as error:
        return Response(_failed(job, error), headers=_HEADERS, media_type="text/event-stream")
    if first and first.kind == "end" and first.offset == after:
        return Response(status_code=204, headers=_HEADERS)
    body = _body(client.stream(job, after), job, deadline)
    return StreamingResponse(body, headers=_HEADERS, media_type="text/event-stream")


async def _body(items: AsyncIterator[StreamItem], job: str, deadline: float) -> AsyncIterator[str]:
    yield _SOON
    try:
        while asyncio.get_running_loop().time() < deadline:  # the timeout cannot interrupt items that are at hand
            async with asyncio.timeout_at(deadline):
                item = await anext(items)
            yield _event(item)
    except StopAsyncIteration, TimeoutError:
        return
    except RotaError as error:
        yield _failed(job, error)


def _event(item: StreamItem) -> str:
    """An end lacks its reason, which is for operators, and may quote an error."""
    data = {name: item.value[name] for name in ("outcome", "result")} if item.kind == "end" else item.value
    return f"id: {item.offset}\nevent: {item.kind}\ndata: {json.dumps(data)}\n\n"


def _not_found() -> Response:
    return PlainTextResponse("no job has this id", 404, _HEADERS)


def _failed(job: str, error: Exception) -> str:
    why = str(error) or "the store has not answered"
    log.warning("cannot read the stream of job %s, so its browser will try again: %s", quoted(job), why)
    return _LATER
