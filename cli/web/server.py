"""Serves the console.

    GET  /...     a screen (`screens.py`)
    GET  /do      asks before an action (`rota.cli.actions`)
    POST /do      carries it out, and returns to the page from which it came
    GET  /counting   counts the rows of a large action, before it asks
    GET  /work    an action that takes longer
    GET  /metrics, /live, /ready   for Prometheus and supervisors

Pages work without JavaScript. The script only refreshes them, and adds keyboard shortcuts.
"""

import asyncio
import secrets
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any
from urllib.parse import urlencode
lazy import socket

import jinja2
import uvicorn
from rota.cli.actions import ACTIONS
from rota.cli.web import form_requests
from rota.cli.web.access import Access, Guard, Prefix, own_path
from rota.cli.web.actions import action_of, ask_for
from rota.cli.web.argument_fields import without_secrets
from rota.cli.web.bulk import is_bulk
from rota.cli.web.connections import Desk
from rota.cli.web.filters import offers
from rota.cli.web.formats import FILTERS as WORDS
from rota.cli.web.inputs import local_address, read_form
from rota.cli.web.metrics import exposition
from rota.cli.web.refusals import in_form_words
from rota.cli.web.screens import SCREENS
from rota.cli.web.started_commands import PATIENCE, StartedCommand, StartedCommands
from rota.sched import watchdog
from rota.sched.base.errors import NotFound, Refused, RotaError, Unreachable, UsageError
from rota.sched.base.stalls import SILENT
from rota.sched.model.filters import RUN_FILTERS
from rota.sched.store import open_store
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import HTMLResponse, RedirectResponse, Response
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles
lazy from rota.sched.node.settings import Settings

FILES = Path(__file__).parent
DRAIN_SECONDS = 3
"""The time that requests get to end after SIGTERM."""
_STATUS = {NotFound: 404, UsageError: 400, Unreachable: 503}
_TEMPLATES = jinja2.Environment(
    loader=jinja2.FileSystemLoader(FILES / "templates"),
    autoescape=True,
    undefined=jinja2.StrictUndefined,
    trim_blocks=True,
    lstrip_blocks=True,
)
_TEMPLATES.filters |= WORDS
_TEMPLATES.globals.update(RUN_FILTERS=RUN_FILTERS, screens=SCREENS, actions=ACTIONS)


def console(settings: Settings, access: Access) -> Starlette:
    """Creates the web application. It connects at its first request, because a mounted app gets no lifespan."""
    store = open_store(settings.store)

    @asynccontextmanager
    async def lifespan(app: Starlette) -> AsyncIterator[None]:
        with closing(store):
            yield
            app.state.commands.selections.close()
            await app.state.desk.close()

    app = Starlette(
        routes=[
            *(Route(path, _screen) for path in SCREENS),
            Route("/do", _ask),
            Route("/do", _do, methods=["POST"]),
            Route("/counting", _counting),
            Route("/work", _running),
            Route("/stop", _stop, methods=["POST"]),
            Route("/metrics", _metrics),
            Route("/live", _healthy),
            Route("/ready", _healthy),
            Mount("/static", StaticFiles(directory=FILES / "static")),
        ],
        middleware=[Middleware(Guard, access=access)],
        exception_handlers={RotaError: _failed},
        lifespan=lifespan,
    )
    app.add_middleware(Prefix, prefix=settings.web_prefix, paths={getattr(each, "path", "") for each in app.routes})
    app.state.desk, app.state.commands = Desk(store), StartedCommands(settings.store)
    return app


# Pages.


async def _render(request: Request, template: str, status: int = 200, **context: Any) -> HTMLResponse:
    """Renders a page. Every page shows the health of the system, unless the store is unreachable."""
    try:
        health = await request.app.state.desk.status()
    except RotaError:
        if template not in {"error.html", "work.html"}:
            raise
        health = None
    done = request.app.state.commands.get(request.query_params.get("done", ""))
    done = done and replace(done, text=in_form_words(done.text, action_of(done.form)))
    here = f"{own_path(request.scope)}?{urlencode([each for each in request.query_params.multi_items() if each[0] != 'done'])}"
    context |= {"path": request.scope["path"], "root": request.scope.get("root_path", ""), "here": here.rstrip("?")}
    context |= {"query": request.query_params, "user": request.scope["user"], "done": done}
    context["c"] = {name: context[name] for name in ("root", "user", "here", "query", "path")} | {"actions": ACTIONS}
    page = _TEMPLATES.get_template(template).render(context, status=health, now=health and health.now)
    return HTMLResponse(page, status)


async def _screen(request: Request, refused: RotaError | None = None) -> Response:
    """Shows a screen, with the error of an action that it has `refused`. After an invalid filter, shows only its form."""
    screen, query = SCREENS[own_path(request.scope)], request.query_params
    try:
        for name in RUN_FILTERS:
            if len(query.getlist(name)) > 1:
                raise UsageError(f"the address has {name} twice, and a screen takes one value: remove the other")  # noqa: TRY301
        context = await screen.gather(request.app.state.desk, query)
        if "names" in context:
            context["names"] = await offers(request.app.state.desk, context)
    except (UsageError, Refused) as error:
        if screen.form is None:
            raise
        refused, context = error, {"command": "", "ignored": (), "only_form": True, **screen.form(query)}
        context["names"] = dict.fromkeys(context.get("names", ()), ())
    status = _status(refused) if refused else 200
    return await _render(request, screen.template, status, title=screen.title, mistake=str(refused or ""), **context)


def _status(error: Exception) -> int:
    return next((code for kind, code in _STATUS.items() if isinstance(error, kind)), 409)


async def _failed(request: Request, error: Exception) -> Response:
    """The page for a request that cannot be answered."""
    return await _render(request, "error.html", _status(error), title="Not possible", command="", error=str(error))


async def _metrics(request: Request) -> Response:
    body, kind = exposition(await request.app.state.desk.status(), request.headers.get("Accept", ""))
    return Response(body, media_type=kind)


async def _healthy(request: Request) -> Response:
    """Answers /live and /ready. While the store is unreachable, the console is not ready, but live: a restart would not help."""
    if request.url.path.endswith("/ready"):
        try:
            await request.app.state.desk.status()
        except RotaError:
            return Response("the store does not answer\n", 503, media_type="text/plain")
        if SILENT in watchdog.problems():
            return Response(f"not ready: {SILENT}\n", 503, media_type="text/plain")
    return Response("ok\n", media_type="text/plain")


# Actions.


async def _ask(request: Request) -> Response:
    query = request.query_params
    if "again" in query:
        started = _known(request, query["again"])
        context = await form_requests.corrected(request.app.state.desk, started.form, started.text)
        return await _question(request, context, started.form.get("back", ""))
    if "list" in query:  # the filters of the screen Runs, as the user has typed them
        back = f"/runs?{urlencode({name: value for name, value in query.items() if value and name != 'do'})}"
        return await _confirm(request, {**query, "rows": query["list"], "all": "yes"}, back)
    return await _confirm(request, query, query.get("back", ""))


async def _confirm(request: Request, fields: Mapping[str, str], back: str) -> Response:
    """Asks before an action. If the action is not possible, shows why on the screen from which it came."""
    desk, selections = request.app.state.desk, request.app.state.commands.selections
    try:
        if token := fields.get("selection") or (is_bulk(fields) and selections.start(desk, fields)):
            selection, reading = selections.get(token)
            if not (await asyncio.wait([reading], timeout=PATIENCE))[0]:
                return _redirect(request, f"/counting?{urlencode({'selection': token, 'back': back})}")
            reading.result()
            context = await ask_for(desk, token, selection)
        else:
            context = await form_requests.opened(desk, fields)
    except (UsageError, Refused) as error:
        path, _, query = local_address(back).partition("?")
        if not back or path not in SCREENS:
            raise
        target = {"path": request.scope.get("root_path", "") + path, "query_string": query.encode()}
        return await _screen(Request({**request.scope, **target}), error)
    return await _question(request, context, back)


async def _counting(request: Request) -> Response:
    selection, reading = request.app.state.commands.selections.get(request.query_params.get("selection", ""))
    if reading.done():
        return _redirect(request, f"/do?{request.url.query}")
    back = local_address(request.query_params.get("back", ""))
    return await _render(request, "counting.html", title="Counting", command="", counted=len(selection), back=back)


async def _question(request: Request, context: dict[str, Any], back: str, status: int = 200) -> Response:
    page = {"title": context["action"].title, "command": "", "token": secrets.token_hex(8), "back": local_address(back)}
    return await _render(request, "ask.html", status, **page, **context)


def _known(request: Request, token: str) -> StartedCommand:
    started: StartedCommand | None = request.app.state.commands.get(token)
    if started is None:
        raise NotFound("the console no longer has this command's output: check the job or queue for its effect")
    return started


async def _do(request: Request) -> Response:
    form = await read_form(request)
    token, back = form.get("token") or secrets.token_hex(8), local_address(form.get("back", ""))
    if "ask" in form:  # the ticked rows of a list, which may be too many for an address
        return await _confirm(request, form | {"do": form["ask"]}, back)
    form, unsealed = without_secrets(form)
    desk, commands = request.app.state.desk, request.app.state.commands
    if unsealed:
        return await _question(request, await form_requests.corrected(desk, form, unsealed), back, 400)
    started = commands.get(token)
    # A repeated edit must not conflict with its own effect.
    if started is None or started.failed or started.form != form:
        found = await form_requests.sent(desk, form)
        if isinstance(found, dict):
            return await _question(request, found, back, 400 if found["error"] else 200)
        started = await commands.start(token, found, request.scope["user"].name, form)
    return _follow(request, token, back, done=started.done)


def _follow(request: Request, token: str, back: str, *, done: bool) -> RedirectResponse:
    """Redirects after a command has started.

    If the command is still running, the user gets its progress page. If it has rejected a value, the user gets its form
    again. Otherwise the user sees the result on the page `back`, or on that of a new job.
    """
    started = _known(request, token) if done else None
    if started is None:
        address = f"/work?{urlencode({'token': token, 'back': back})}"
    elif started.mistyped or (started.failed and started.form["do"] in form_requests.FORMS):
        address = f"/do?{urlencode({'again': token})}"
    elif started.job:
        address = f"/job?{urlencode({'id': started.job, 'done': token})}"
    else:
        address = f"{back}{'&' if '?' in back else '?'}done={token}"
    return _redirect(request, address)


def _redirect(request: Request, address: str) -> RedirectResponse:
    return RedirectResponse(f"{request.scope.get('root_path', '')}{address}", 303)


async def _running(request: Request) -> Response:
    started = _known(request, request.query_params.get("token", ""))
    back = local_address(request.query_params.get("back", ""))
    if started.done:
        return _follow(request, request.query_params["token"], back, done=True)
    return await _render(request, "work.html", title="Running", command=started.shown, started=started, back=back)


async def _stop(request: Request) -> Response:
    form = await read_form(request)
    if started := request.app.state.commands.get(form.get("token", "")):
        started.stop()
    return _follow(request, form.get("token", ""), local_address(form.get("back", "")), done=False)


# The process.


class _Server(uvicorn.Server):
    """A server that leaves signals to its caller."""

    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        yield


async def serve(settings: Settings, listener: socket.socket, stop: asyncio.Event) -> None:
    """Serves the console until `stop` is set."""
    access = Access.of(settings, listener.getsockname()[0])
    config = uvicorn.Config(
        console(settings, access),
        log_level="warning",
        access_log=False,
        proxy_headers=False,  # the guard needs the real address of a proxy
        server_header=False,
        timeout_graceful_shutdown=DRAIN_SECONDS,
    )
    server = _Server(config)
    serving, ending = asyncio.create_task(server.serve(sockets=[listener])), asyncio.create_task(stop.wait())
    await asyncio.wait([serving, ending], return_when=asyncio.FIRST_COMPLETED)
    ending.cancel()
    server.should_exit = True
    await serving
