"""Parts for your own ASGI app, such as one of FastAPI or Starlette: a job's stream for a browser, and the console."""

import os
from dataclasses import replace
from typing import Any
lazy from uuid import UUID

from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
lazy from rota.cli.web.access import Access, Identify, User
lazy from rota.sched.apps.app import App
lazy from rota.sched.base import extras
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.client.browser_stream import respond
lazy from rota.sched.model.job import JobRef
lazy from rota.sched.node.settings import Settings
lazy from starlette.requests import Request
lazy from starlette.responses import Response
lazy from starlette.types import Receive, Scope, Send

__all__ = ["Console", "User", "events"]

_ANY_TENANT: Any = object()


async def events(
    app: App, job: str | UUID | JobRef | RunKey, request: Request, *, tenant: str = _ANY_TENANT
) -> Response:
    """Returns a response of FastAPI or Starlette that sends a job's stream as server-sent events.

    The response continues after the request's `Last-Event-ID`. It ends after 20 seconds, and a browser then reconnects. Your
    endpoint has to check that its user may read the job, or give the user's `tenant`.

    Args:
        app: the app whose store has the job.
        job: the job's full id, or `ID@TIME` for a run of a schedule. Anything else gets the status 404, also a job key.
        request: the request of your endpoint.
        tenant: answer only for this tenant's jobs. Any other job gets the status 404, as an unknown one does. Default: all jobs.

    Raises:
        UsageError: `app` or `request` has the wrong type, or no store is set. Or `tenant` is not a name, which includes None.
    """
    if not isinstance(app, App):
        raise UsageError(f"app is {quoted(app)}: give the rota.App that has the job's handler")
    if not isinstance(request, Request):
        raise UsageError(f"request is {quoted(request)}: give the Request of FastAPI or Starlette")
    client = app.async_client if tenant is _ANY_TENANT else app.async_client.for_tenant(tenant)
    return await respond(client, job.id if isinstance(job, JobRef) else str(job), request)


class Console:
    """The console as an ASGI app. It connects at its first request, and needs no lifespan. It belongs to one event loop.

        app.mount("/rota", Console(password=os.environ["CONSOLE_PASSWORD"]))

    Args:
        store: the URL of the store. Default: `ROTA_STORE`.
        user: a function, plain or async, that gets Starlette's request and returns its `User`, or None to refuse it. It replaces
            the passwords.
        password: the password of operators. Default: `ROTA_WEB_PASSWORD`.
        read_password: the password of readers. Default: `ROTA_WEB_READ_PASSWORD`.

    Raises:
        UsageError: the extra `web` is missing, there is no store, or there is neither `user` nor a password.
    """

    def __init__(
        self,
        store: str | None = None,
        *,
        user: Identify | None = None,
        password: str | None = None,
        read_password: str | None = None,
    ) -> None:
        try:
            from rota.cli.web import server  # noqa: PLC0415 - `events` does not need the extra
        except ImportError as error:
            raise extras.missing("the console", "web") from error
        settings = Settings.from_env(os.environ, store=store, web_password=password, web_read_password=read_password)
        if not settings.store:
            raise UsageError("the console has no store: give its URL, or set ROTA_STORE")
        if user is not None and (password or read_password):
            raise UsageError("the console has `user` and a password, but `user` replaces the passwords: leave one out")
        if user is not None and not callable(user):
            raise UsageError(f"user is {user!r}: give a function that returns the User of a request")
        if user is None and not (settings.web_password or settings.web_read_password):
            raise UsageError(
                "the console would be open to everybody who reaches your app: give `user` or `password`, or set ROTA_WEB_PASSWORD"
            )
        access = Access("", identify=user) if user else Access("", settings.web_password, settings.web_read_password)
        self._app = server.console(replace(settings, web_prefix=""), access)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answers a request."""
        await self._app(dict(scope), receive, send)

    async def close(self) -> None:
        """Closes the connections to the store. Call it when your app shuts down."""
        await self._app.state.desk.close()
