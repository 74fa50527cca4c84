"""`BrokerClient`, for services that may reach RabbitMQ but not the store."""

import asyncio
import math
import os
import time
from functools import partial
from typing import Any, Self, Unpack
from weakref import WeakSet

from rota.sched.base.arguments import check_text
from rota.sched.base.durations import duration_text, seconds
from rota.sched.base.errors import Refused, RotaError, TimedOut, Unreachable, UsageError
from rota.sched.base.tracing import to_headers
from rota.sched.base.urls import BrokerAddress, parse_broker
from rota.sched.broker.choice import need_amqp
from rota.sched.broker.messages import Outgoing, Publish
from rota.sched.broker.rabbitmq.client_connections import Denied, Dialer, Lost, Missing, Session
from rota.sched.broker.rabbitmq.namespace import Namespace
from rota.sched.broker.topology import COMMAND_QUEUE, SUBMIT
from rota.sched.gateway.client import requests
from rota.sched.gateway.client.events import EventFilter, Events
from rota.sched.model import results
from rota.sched.model.attempts import result_of
from rota.sched.model.edits import Cancelled
from rota.sched.model.job import Call, JobRef
from rota.sched.model.retry_and_policy import Duration, positive
from rota.sched.model.steps import Signalled
from rota.sched.node.lifecycle import Backoff
from rota.sched.node.settings import Settings
from rota.sched.timing.schedule import Once, When
lazy from rota.sched.gateway.client.requests import Request
lazy from rota.sched.model.request import Options

TIMEOUT = 30.0
_GRACE = 2.0
"""The seconds to wait for a command that is resent after its exchange was missing.

This wait may overrun the timeout, so that the client learns whether RabbitMQ took the command.
"""
_VARIABLES = ("ROTA_BROKER", "ROTA_BROKER_PASSWORD", "ROTA_NAMESPACE")


class BrokerClient:
    """An asyncio client that needs only RabbitMQ. It submits, signals and cancels jobs, waits for results, and follows events.

    `BrokerClient.open` creates one. Tasks can share a client, but it belongs to one event loop at a time. If the connection breaks,
    the client opens another and sends its requests again, which never stores a job twice.
    """

    def __init__(self, address: BrokerAddress, app_id: str | None = None, timeout: Duration = TIMEOUT) -> None:
        if app_id is not None:
            check_text(app_id, "app_id", 60)  # 255 bytes at most
        self._address = address
        self._app_id = app_id
        self._timeout = positive(timeout, "timeout") or TIMEOUT
        self._backoff = Backoff(0.05, 1.0)
        self._dialer: Dialer | None = None
        self._home: tuple[int, asyncio.AbstractEventLoop] | None = None
        self._subscriptions: WeakSet[Events] = WeakSet()

    @classmethod
    def open(
        cls,
        broker_url: str | None = None,
        *,
        namespace: str | None = None,
        app_id: str | None = None,
        timeout: Duration = TIMEOUT,
    ) -> Self:
        """Creates a client for a broker. It connects with its first request.

        Args:
            broker_url: the URL of RabbitMQ. Default: ROTA_BROKER. A URL that names only a user gets ROTA_BROKER_PASSWORD.
            namespace: the namespace of the store. Default: ROTA_NAMESPACE.
            app_id: the name of your application. Job keys and signal keys are separate for each RabbitMQ user, and for each
                application of a user.
            timeout: the time after which a request without an answer raises Unreachable. Until then, the client tries to connect, and
                waits for a missing exchange.

        Raises:
            UsageError: the URL or the namespace is invalid.
        """
        variables = {name: os.environ.get(name, "") for name in _VARIABLES}
        for name, value in (("broker_url", broker_url), ("namespace", namespace)):
            if not isinstance(value, str | None):
                raise UsageError(f"{name} is a {type(value).__name__}: give text")
        settings = Settings.from_env(variables, broker=broker_url, namespace=namespace)
        if not settings.broker:
            raise UsageError("no broker: set ROTA_BROKER or give a URL, for example amqp://shop:secret@127.0.0.1:5672/")
        need_amqp(settings.broker, "the commands and events of BrokerClient")
        return cls(parse_broker(settings.broker, settings.namespace), app_id, timeout)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the connections. Waiting requests raise Unreachable, and loops over events end. The next request connects again."""
        dialer, self._dialer = self._own_dialer(), None
        await asyncio.gather(dialer.close(), *(each.close() for each in self._subscriptions))

    async def submit(self, call: Call, when: When = Once(), **options: Unpack[Options]) -> JobRef:  # noqa: B008 - immutable
        """Submits a job and returns a reference to it. Once this returns, a scheduler has stored the job.

        Args:
            call: the handler and its arguments, from `handler.call(...)`. Without the handler's code, write
                `Call("send_invoice", {"invoice_id": 7})`.
            when: the time or schedule, from `at`, `after`, `cron`, `every` or `rrule`. Default: now.
            options: as for `Client.submit`, except `connection`. In `needs`, a stored job is its reference, its full id or
                your job key for it, and each `Submission` can occur only once.

        Raises:
            UsageError: an argument is invalid, or does not fit the handler.
            NotFound: no worker has announced the handler or the queue.
            Conflict: the job key or name belongs to another request, or the job key to a cancelled job.
            Refused: the user lacks a permission in RabbitMQ, or a right in Rota.
            Unreachable: RabbitMQ or the schedulers did not answer. If `unknown` is true, the job may be stored, now or later. The
                message says how to submit it again safely.
        """
        request = requests.submit(call, when, options)
        answer = None
        while answer is None:
            try:
                answer = await self._send(request)
            except Refused as refusal:
                requests.use_full_names(request, refusal)
        # Without a key or a name, a duplicate can only be an earlier copy of this request.
        duplicate = answer["duplicate"] and bool(request.body.keys() & {"key", "name"})
        return JobRef(answer["job_id"], duplicate, answer.get("cancelled"), (*answer.get("next_ticks", ()),)).typed(
            call.returns
        )

    async def wait(
        self,
        target: str | JobRef,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as in `Client.wait`
        *,
        handler: results.Returning | None = None,
    ) -> Any:
        """Waits until a run has ended, and returns its result, as `Client.wait` does.

        It asks a scheduler after 20 ms, and then less often, down to once a second. It continues after an outage.

        Args:
            target: the result of `submit`, the job's full id, or your job key for it. For a schedule, a run as `JOB@TIME`.
            timeout: the longest time to wait. Default: no limit. If no scheduler answers, a request can take longer, up to the
                timeout of this client.
            handler: the job's handler, whose return annotation gives the result its type. The result of `submit` already knows it.

        Raises:
            RunFailed: the run is dead, or was cancelled, skipped or discarded, or has expired. `outcome` and `reason` say why.
            TimedOut: the run has not ended in time. This is also a `TimeoutError`.
            UsageError: the job is a schedule, and you have not named a run.
            NotFound: the job does not exist, or the user may not change it.
            Unreachable: RabbitMQ or the schedulers still did not answer when the time was up.
        """
        name, pause = results.name_of(target), results.FIRST
        results.check_handler(handler)
        end = math.inf if timeout is None else time.monotonic() + seconds(timeout, "timeout")
        while True:
            try:
                answer = await self._send(requests.get(name))
            except Unreachable as error:
                if not error.late or time.monotonic() >= end:
                    raise
                continue
            if "runs" in answer:
                example = answer["runs"][0]["run"] if answer["runs"] else f"{name}@{answer['next']}"
                raise UsageError(f"job {name} is a schedule, which has many runs: give one of them, such as {example}")
            if "outcome" in answer:
                result = partial(
                    result_of, answer["run"], answer["outcome"], answer.get("reason"), answer.get("result")
                )
                return results.typed(answer, result, target, handler)
            if (left := end - time.monotonic()) <= 0:
                waited = duration_text(seconds(timeout or 0, "timeout"))
                raise TimedOut(f"{name} has not ended after {waited}: it is {answer['state']}")
            await asyncio.sleep(min(pause, left))
            pause = min(results.GROWTH * pause, results.LONGEST)

    async def cancel(
        self,
        target: str | JobRef,
        *,
        future_only: bool = False,
        running: bool = False,
        members: bool = False,
        reason: str | None = None,
    ) -> Cancelled:
        """Cancels a job and its live runs, or a single run, as `Client.cancel` does.

        If the job has already ended, `nothing` is true in the result. `nothing` can also be true after a reconnect, if
        the first copy of the request has already cancelled the job.

        Args:
            target: the result of `submit`, the job's full id, its name, or your job key for it. `JOB@TIME` cancels a single run.
            future_only: end a schedule, and let its current runs go on.
            running: also stop runs that are running.
            members: also cancel the jobs that it needs or has called, at all depths, if the user may change them.
            reason: a text for the history of the job.

        Raises:
            UsageError: you combine `future_only` with `running`, `members` or a single run.
            NotFound: the job does not exist, or the user may not change it.
            Refused: the user lacks a permission in RabbitMQ, or you give `future_only` for a job that runs once.
            Unreachable: RabbitMQ or the schedulers did not answer. If `unknown` is true, the job may be cancelled, now or later.
        """
        answer = await self._send(
            requests.cancel(target, reason, running=running, members=members, future_only=future_only)
        )
        return Cancelled(
            answer["job"],
            answer["runs"],
            answer["asked"],
            answer["running"],
            forbidden=answer.get("forbidden", 0),
            children=tuple(answer.get("children", ())),
            members=tuple(answer.get("members", ())),
            remaining=answer.get("remaining", 0),
        )

    async def signal(self, target: str | JobRef, name: str, value: Any = None, *, key: str | None = None) -> Signalled:
        """Sends a signal to a job, which receives it with `ctx.wait_for`. Once this returns, a scheduler has stored the signal.

        Args:
            target: the result of `submit`, the job's full id, or your job key for it. For a schedule, name one of its runs, as `JOB@TIME`.
            name: the name of the signal.
            value: a JSON value of at most 1 MiB, which the wait returns.
            key: a signal key. The job gets only one signal with it from your user and application.

        Raises:
            UsageError: an argument is invalid.
            NotFound: the job or the run does not exist, or the user may not change it.
            Conflict: the signal key belongs to another signal of the job.
            Refused: as for `Client.signal`, or the user lacks a permission in RabbitMQ.
            Unreachable: RabbitMQ or the schedulers did not answer. If `unknown` is true, the signal may be stored, now or later. The
                message says how to send it again safely.
        """
        answer = await self._send(requests.signal(target, name, value, key))
        # Without a key, a duplicate can only be an earlier copy of this request.
        return Signalled(answer["job_id"], answer["duplicate"] and key is not None)

    def events(
        self, *types: str, queue: str | None = None, handler: str | None = None, name: str | None = None
    ) -> Events:
        """Follows events. Read them with `async for`. With `async with`, the subscription begins before the first read.

        An event is acknowledged when the loop asks for the next one, or when `async with` ends without an exception.
        With `name`, an unacknowledged event is delivered again. If the connection breaks, the loop waits until RabbitMQ
        is back.

        Args:
            types: only events of these types. Default: all that are switched on.
            queue: only events of this queue.
            handler: only events of this handler.
            name: keeps the events in RabbitMQ while no reader is connected, in the queue `rota.events.reader.NAME`. A
                name with a dot, such as `shop.events`, is a queue that an operator has created and bound. Readers of
                one name share its events, so they need the same filters. Without a name, you get only the events that
                happen while you are connected.

        Raises:
            UsageError: a type, a filter or the name is invalid.
            NotFound: the operator's queue does not exist.
            Refused: the user lacks a permission in RabbitMQ.
            Unreachable: the subscription could not begin.
        """
        followed = Events(self._address, EventFilter(types, queue, handler), name, self._timeout)
        self._subscriptions.add(followed)
        return followed

    def _own_dialer(self) -> Dialer:
        """The dialer of this process and event loop."""
        here = os.getpid(), asyncio.get_running_loop()
        if self._home is not None and self._home != here:
            if self._dialer is not None and self._home[0] == here[0] and self._home[1].is_running():
                raise UsageError("this BrokerClient is in use in another event loop: open one client for each loop")
            self._dialer = None
        self._home = here
        if self._dialer is None:
            name = self._app_id or "rota client"
            self._dialer = Dialer(self._address, name, Session.expect_answers, self._backoff.pause)
        return self._dialer

    async def _send(self, request: Request) -> dict[str, Any]:
        command = Outgoing(
            SUBMIT,
            request.kind,
            request.encoded,
            request.id,
            type=request.kind,
            headers=to_headers(request.trace) if request.trace else None,
            user_id=self._address.user,
            app_id=self._app_id,
        )
        answer = await _Errand(self._address, request).run(self._own_dialer(), command, self._timeout)
        self._backoff.reset()
        return requests.accepted(answer)


class _Errand:
    """Sends one command until it is answered, and tracks whether RabbitMQ has received or confirmed any copy."""

    def __init__(self, address: BrokerAddress, request: Request) -> None:
        self._address = address
        self._request = request
        self._names = Namespace(address.namespace)
        self._sent = False
        self._confirmed = False
        self._timer = asyncio.timeout(None)
        self._deadline = self._grace = 0.0
        self._obstacle = ""
        """The explanation that the error gives if the request times out now."""

    async def run(self, dialer: Dialer, command: Outgoing, seconds: float) -> bytes:
        self._unreachable("it does not answer")
        self._deadline, backoff = asyncio.get_running_loop().time() + seconds, Backoff(0.05, 1.0)
        try:
            async with self._timer:
                self._extend(0.0)
                while not dialer.closed:
                    try:
                        if (answer := await self._try(await dialer.session(), command)) is not None:
                            return answer
                        await asyncio.sleep(backoff.pause())
                    except Lost as lost:
                        self._unreachable(lost)
        except TimeoutError:
            raise self._failed(
                Unreachable(f"no answer within {duration_text(seconds)}: {self._obstacle}"), late=True
            ) from None
        except RotaError as error:
            raise self._failed(error) from None
        raise self._failed(Unreachable("the client was closed before the answer came"))

    async def _try(self, session: Session, command: Outgoing) -> bytes | None:
        """Sends the command once, and returns the answer.

        Returns None if the exchange is missing or not bound yet. Another try may then succeed, because a starting
        scheduler declares the exchange.
        """
        address, exchange = self._address, self._names.outward(SUBMIT)
        before, self._sent = self._sent, True
        self._obstacle = f"the broker {address.masked} does not confirm the command. It may be short of memory or disk"
        self._extend(self._grace)
        try:
            async with asyncio.timeout(self._grace or None):
                answer = await session.ask(command, self._confirm)
        except TimeoutError:  # until a new exchange is bound, commands go to `rota.parked`, so send one more copy
            self._grace = 0.0
            return None
        except (Missing, Denied) as refusal:
            self._sent = before or self._confirmed or session.doubtful
            if isinstance(refusal, Denied):
                raise Refused(
                    f"RabbitMQ refuses the command: {refusal}. User {address.user!r} needs the permission to write to {exchange}"
                ) from None
            answer = Publish.RETURNED
        finally:
            self._extend(0.0)
        if answer is Publish.RETURNED:
            self._sent = before or self._confirmed or session.doubtful
            self._grace = _GRACE
            self._obstacle = (
                f"the exchange {exchange} is missing or not bound in {address.place}. Check the vhost and the namespace, or start "
                "a scheduler, which creates it"
            )
            return None
        if isinstance(answer, Publish):
            # RabbitMQ does not say why, and a queue that has failed may still have the message.
            queue = self._names.outward(COMMAND_QUEUE)
            raise Unreachable(f"RabbitMQ has rejected the command, because the queue {queue} is full or has failed")
        return answer

    def _extend(self, seconds: float) -> None:
        if not self._timer.expired():
            self._timer.reschedule(self._deadline + seconds)

    def _confirm(self) -> None:
        self._extend(0.0)
        self._confirmed = True
        self._obstacle = (
            "no scheduler has answered. Check that one is running and can reach its store, and see `rota parked list`"
        )

    def _unreachable(self, reason: object) -> None:
        self._obstacle = f"the broker {self._address.masked} cannot be reached: {reason}"

    def _failed(self, error: RotaError, *, late: bool = False) -> RotaError:
        """Extends an error to say whether the command may have taken effect, and how to repeat it safely."""
        effect, remedy = self._request.effect, self._request.remedy
        if not effect:
            error = type(error)(str(error))
        elif self._confirmed:
            error = Unreachable(
                f"{error}. RabbitMQ has accepted the command, so the job may be {effect}, now or later: {remedy}"
            )
        elif self._sent:
            error = Unreachable(f"{error}. It is unknown whether the job was {effect}: {remedy}")
        else:
            error = type(error)(f"{error}. The job was not {effect}")
        if isinstance(error, Unreachable):
            error.unknown, error.late, error.remedy = self._sent, late, remedy if self._sent else ""
        return error
