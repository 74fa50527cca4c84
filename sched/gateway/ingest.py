"""Receives the commands that services publish to `rota.submit`, and carries them out.

One scheduler at a time takes the commands, in the order of their queue. The others stand by.

Successive submits are stored with one statement, but a job with `needs` has a transaction of its own. A message is
acknowledged only after the store's commit. If a submit, signal, update, redrive or trigger is delivered again, its
job key prevents a second effect.

A submit locks its order key until it commits, because the jobs of that key run in the order of their submits. So a
command may have to wait for a user's open transaction that has submitted a job with that key.

A failed command does not affect the others. Its sender gets the reason as the answer. Without a usable `reply_to`, the
command moves to a queue in which an operator can inspect and replay it (`rota parked`). That copy has no plain secrets.
"""

import asyncio
import logging
import traceback
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cached_property, partial
from typing import Any, NamedTuple

from rota.sched.base import user_warnings
from rota.sched.base.errors import Refused, RotaError, Unreachable, UsageError
from rota.sched.base.sizes import HIGHEST_LIMIT
from rota.sched.broker.topology import COMMAND_QUEUE, COMMANDS
from rota.sched.gateway import answers, commands
from rota.sched.gateway.commands import SubmitCommand
from rota.sched.gateway.inbox import Inbox, Locked, Void
from rota.sched.gateway.notices import with_recipients
from rota.sched.gateway.plain_secrets import without_secrets
from rota.sched.store.common.submit import submit_jobs
lazy from rota.sched.broker.messages import Delivery, Outgoing
lazy from rota.sched.client.plans import Plan
lazy from rota.sched.model.job import NewJob
lazy from rota.sched.model.names import HandlerRow
lazy from rota.sched.store.values import Recipient

log = logging.getLogger(__name__)

LOCKED_SECONDS = 0.5
"""The pause before a submit tries again to lock its order key."""


class _Submit(NamedTuple):
    delivery: Delivery
    job: NewJob
    recipient: Recipient | None


class Ingest(Inbox):
    """Consumes commands in a scheduler process."""

    queue, ordered = COMMAND_QUEUE, True
    _handlers: Mapping[str, HandlerRow] | None = None
    """All handlers, once a command of the current batch had to be parked."""

    async def flush(self, batch: list[Delivery]) -> None:
        """Carries out a batch in its order: successive submits in one statement, up to 16 MiB, and the other commands one by one."""
        user_warnings.outlet.set(user_warnings.log_once)
        self._handlers = None
        submits: list[tuple[Delivery, SubmitCommand]] = []
        size = 0
        for delivery in batch:
            await asyncio.sleep(0)  # lets the event loop dispatch runs in between
            if (key := delivery.routing_key) and key not in COMMANDS:
                remedy = f"use one of {', '.join(COMMANDS)}"
                self._refuse(delivery, UsageError(f"routing key {key!r} is not a command: {remedy}"))
                continue
            size += len(delivery.body)
            # Store the earlier submits first, because another command may refer to their jobs.
            if size > HIGHEST_LIMIT or delivery.properties.type != "job.submit":
                await self._submit(submits)
                size = len(delivery.body)
            command = None
            with self._alone(delivery):
                command = commands.read(delivery, self._publisher.login)
                if not isinstance(command, SubmitCommand):
                    self._settle(delivery, await self._follow(command(self._store), delivery))
            if isinstance(command, SubmitCommand):
                if command.submission.needs:
                    await self._submit(submits)
                    await self._submit_with_members(delivery, command)
                else:
                    submits.append((delivery, command))
        await self._submit(submits)

    @contextmanager
    def _alone(self, delivery: Delivery) -> Iterator[None]:
        """Rejects the message if the block fails, so that the rest of the batch continues.

        Void and Unreachable pass through, because they concern the whole batch, which returns to the queue.
        """
        try:
            yield
        except Void, Unreachable:
            raise
        except RotaError as error:
            self._refuse(delivery, error)
        except Exception as error:  # noqa: BLE001 - its text may contain job arguments, so only the place is logged
            place = traceback.extract_tb(error.__traceback__)[-1]
            reason = f"Rota cannot process this message: {type(error).__name__}"
            log.error("%s, in %s line %s", reason, place.filename, place.lineno)  # noqa: TRY400 - as above
            self._refuse(delivery, RotaError(reason))

    async def _submit(self, submits: list[tuple[Delivery, SubmitCommand]]) -> None:
        """Stores the jobs of these commands, and empties the list."""
        if not submits:
            return
        names = sorted({name for _, command in submits for name in command.handlers})
        known = await self.patiently(self._store.handlers(names), submits[0][0])
        jobs: list[_Submit] = []
        for delivery, command in submits:
            await asyncio.sleep(0)
            with self._alone(delivery):
                jobs.append(_Submit(delivery, commands.job_of(command, known), command.recipient))
        submits.clear()
        await self._keep_each(jobs)

    async def _keep_each(self, jobs: Sequence[_Submit]) -> None:
        """Stores jobs in one transaction, or one by one if that fails.

        A job whose order key is locked waits in the background, so that it does not delay jobs with other keys.
        """
        jobs = [each for each in jobs if not self._joins_waiting(each)]
        try:
            await self._keep(jobs)
        except Void, Unreachable:
            raise
        except Exception:  # noqa: BLE001 - the store rejects a value: storing each job separately finds it
            for each in jobs:
                if not (self._joins_waiting(each) or await self._keep_alone(each)):
                    self._locked_out[each.job.order_key or each.job.id] = deque([each])
                    self.aside(self._keep_later(each.job.order_key or each.job.id))

    async def _keep_alone(self, submit: _Submit) -> bool:
        """Stores or rejects a job. Returns False if a user's open transaction has locked its order key."""
        with self._alone(submit.delivery):
            try:
                await self._keep([submit])
            except Locked:
                return False
        return True

    def _joins_waiting(self, submit: _Submit) -> bool:
        """Queues a job behind the submits that wait for the lock of its order key. Returns False if there are none."""
        if (waiting := self._locked_out.get(submit.job.order_key or submit.job.id)) is not None:
            waiting.append(submit)
        return waiting is not None

    async def _keep_later(self, order_key: str) -> None:
        """Stores the waiting submits of an order key once its lock is free. The other commands continue meanwhile."""
        waiting = self._locked_out[order_key]
        try:
            while waiting:
                if waiting[0].delivery.epoch != self._consumer.epoch or await self._keep_alone(waiting[0]):
                    waiting.popleft()
                else:
                    await asyncio.sleep(LOCKED_SECONDS)
        except Exception:
            self.give_back(each.delivery for each in waiting)
            raise
        finally:
            del self._locked_out[order_key]

    @cached_property
    def _locked_out(self) -> dict[str, deque[_Submit]]:
        """The submits that wait for a lock, by order key.

        If only the jobs in its `needs` have order keys, a job is listed by its id.
        """
        return {}

    async def _submit_with_members(self, delivery: Delivery, command: SubmitCommand) -> None:
        with self._alone(delivery):
            known = await self.patiently(self._store.handlers(sorted(command.handlers)), delivery)
            await self._keep_each([_Submit(delivery, commands.job_of(command, known), command.recipient)])

    async def _keep(self, jobs: Sequence[_Submit]) -> None:
        """Stores jobs in one transaction, and answers their senders. If the store raises an error, nothing is stored."""
        if not jobs:
            return
        new, submit = [each.job for each in jobs], partial(submit_jobs, self._store)
        # `repeated` makes the store check whether it has the job's id. With on_conflict=keep or replace, only that id
        # reveals that a copy of the message was stored before.
        first = submit(new, repeated=any(job.on_conflict != "refuse" for job in new))
        recipients = [(each.job, each.recipient) for each in jobs]
        first, again = (with_recipients(self._store, each, recipients) for each in (first, submit(new, repeated=True)))
        ordered = any(each.order_key for job in new for each in job.family)
        refs = await self.patiently(first, jobs[0].delivery, again=again, lock_waits=not ordered)
        for (delivery, _, _), answer in zip(jobs, refs, strict=True):
            if isinstance(answer, Refused):
                self._refuse(delivery, answer)
            else:
                self._settle(delivery, answers.stored(answer))

    async def _follow(self, plan: Plan[Any], delivery: Delivery) -> Any:
        """Runs a command's plan: a generator that yields transactions and pauses.

        Retries each transaction until the store answers. Skips the pauses, because other commands are waiting.
        """
        order: Any = next(plan)
        try:
            while True:
                try:
                    answer = None if isinstance(order, float) else await self.patiently(order, delivery)
                except Refused as error:  # for example, the refusal of one run among several
                    order = plan.throw(error)
                else:
                    order = plan.send(answer)
        except StopIteration as done:
            return done.value
        finally:
            plan.close()

    # Answers.

    def _refuse(self, delivery: Delivery, error: RotaError) -> None:
        log.info("rejected a %s: %s", delivery.properties.type, error.code)
        self._settle(delivery, answers.refused(error), str(error))

    def _settle(self, delivery: Delivery, answer: Mapping[str, Any], refusal: str = "") -> None:
        message = answers.reply(delivery, answer, self._publisher.login)
        if message is None and not refusal:
            self._consumer.ack(delivery)
        else:
            self.aside(self._answer(delivery, message, refusal))

    async def _answer(self, delivery: Delivery, message: Outgoing | None, refusal: str) -> None:
        """Sends an answer. Parks a rejected command if its sender cannot get the reason, so that an operator can correct it."""
        if (message is not None and await self.answer(message, delivery)) or not refusal:
            self._consumer.ack(delivery)
            return
        try:
            async with self._parking:
                if (known := self._handlers) is None:
                    known = self._handlers = await self.patiently(self._store.handlers(None), delivery)
                self.park(delivery, refusal, without_secrets(delivery.body, known))
        except Exception:
            self.give_back([delivery])
            raise

    @cached_property
    def _parking(self) -> asyncio.Lock:
        """Lets refused commands share one look-up of the handlers, and keeps their order."""
        return asyncio.Lock()
