"""Rota runs jobs now, at a given time, or on a schedule, on top of Postgres and RabbitMQ.

Define handlers on an `App`, and submit jobs to them with a `Client`:

    from rota import App, Client, Context, after

    app = App("billing")

    @app.handler(queue="mail", timeout="60s")
    def send_invoice(ctx: Context, invoice_id: int) -> None: ...

    with Client.open("postgresql://app:secret@127.0.0.1/app") as client:
        client.submit(send_invoice.call(invoice_id=7), after("5m"))

Importing `rota` opens no connection and reads no environment variables. Each name is imported on first use, so a module of
handlers does not load the client.
"""

from typing import TYPE_CHECKING as _TYPE_CHECKING

from rota.sched.base import submitter as _submitter
lazy from rota import web as web
lazy from rota.sched.apps.app import App as App
lazy from rota.sched.base.errors import Conflict as Conflict
lazy from rota.sched.base.errors import NotFound as NotFound
lazy from rota.sched.base.errors import NotMigrated as NotMigrated
lazy from rota.sched.base.errors import Refused as Refused
lazy from rota.sched.base.errors import ResultLost as ResultLost
lazy from rota.sched.base.errors import RotaError as RotaError
lazy from rota.sched.base.errors import RunFailed as RunFailed
lazy from rota.sched.base.errors import Superseded as Superseded
lazy from rota.sched.base.errors import TimedOut as TimedOut
lazy from rota.sched.base.errors import Unreachable as Unreachable
lazy from rota.sched.base.errors import UsageError as UsageError
lazy from rota.sched.base.version import __version__ as __version__
lazy from rota.sched.client import default as _default
lazy from rota.sched.client.client import AsyncClient as AsyncClient
lazy from rota.sched.client.client import Client as Client
lazy from rota.sched.gateway.client import BrokerClient as BrokerClient
lazy from rota.sched.gateway.client.events import Event as Event
lazy from rota.sched.handlers.context import Context as Context
lazy from rota.sched.handlers.context import RunFilter as RunFilter
lazy from rota.sched.handlers.context import current_run as current_run
lazy from rota.sched.handlers.exceptions import CallTimedOut as CallTimedOut
lazy from rota.sched.handlers.exceptions import Cancel as Cancel
lazy from rota.sched.handlers.exceptions import ChildFailed as ChildFailed
lazy from rota.sched.handlers.exceptions import NoRetry as NoRetry
lazy from rota.sched.handlers.exceptions import NoSignal as NoSignal
lazy from rota.sched.handlers.exceptions import RetryAfter as RetryAfter
lazy from rota.sched.handlers.exceptions import Snooze as Snooze
lazy from rota.sched.handlers.exceptions import Suspend as Suspend
lazy from rota.sched.handlers.steps import step as step
lazy from rota.sched.handlers.together import Together as Together
lazy from rota.sched.model.approvals import Approval as Approval
lazy from rota.sched.model.approvals import Decided as Decided
lazy from rota.sched.model.backfill import Backfilled as Backfilled
lazy from rota.sched.model.dead import DeadResult as DeadResult
lazy from rota.sched.model.edits import Cancelled as Cancelled
lazy from rota.sched.model.edits import Edited as Edited
lazy from rota.sched.model.edits import Held as Held
lazy from rota.sched.model.edits import PauseResult as PauseResult
lazy from rota.sched.model.edits import Triggered as Triggered
lazy from rota.sched.model.erase_report import Erased as Erased
lazy from rota.sched.model.job import Call as Call
lazy from rota.sched.model.job import JobRef as JobRef
lazy from rota.sched.model.limits import Breaker as Breaker
lazy from rota.sched.model.limits import Each as Each
lazy from rota.sched.model.limits import Limit as Limit
lazy from rota.sched.model.needs import BatchMember as BatchMember
lazy from rota.sched.model.on_cancel import CancelledRun as CancelledRun
lazy from rota.sched.model.on_dead import DeadRun as DeadRun
lazy from rota.sched.model.on_late import LateRun as LateRun
lazy from rota.sched.model.retry_and_policy import Retry as Retry
lazy from rota.sched.model.steps import Signalled as Signalled
lazy from rota.sched.model.streams import StreamItem as StreamItem
lazy from rota.sched.model.submission import Submission as Submission
lazy from rota.sched.model.trends import HandlerFigures as HandlerFigures
lazy from rota.sched.model.trends import HandlerPeriod as HandlerPeriod
lazy from rota.sched.store.status import StatusView as StatusView
lazy from rota.sched.store.views import CauseRow as CauseRow
lazy from rota.sched.store.views import DayRow as DayRow
lazy from rota.sched.store.views import EndedScheduleRow as EndedScheduleRow
lazy from rota.sched.store.views import JobRow as JobRow
lazy from rota.sched.store.views import JobView as JobView
lazy from rota.sched.store.views import LimitRow as LimitRow
lazy from rota.sched.store.views import RunRow as RunRow
lazy from rota.sched.store.views import Timeline as Timeline
lazy from rota.sched.store.views import TimelineRow as TimelineRow
lazy from rota.sched.timing.calendars import Calendar as Calendar
lazy from rota.sched.timing.schedule import Schedule as Schedule
lazy from rota.sched.timing.schedule import When as When
lazy from rota.sched.timing.schedule import after as after
lazy from rota.sched.timing.schedule import at as at
lazy from rota.sched.timing.schedule import cron as cron
lazy from rota.sched.timing.schedule import every as every
lazy from rota.sched.timing.schedule import rrule as rrule
lazy from rota.workers.execution.log_capture import LogHandler as LogHandler

_submitter.load = lambda: _default

if not _TYPE_CHECKING:  # type checkers cannot compute the list
    __all__ = sorted({"__version__", *(name for name in globals() if not name.startswith("_"))} - {"sched", "web"})  # noqa: PLE0605
