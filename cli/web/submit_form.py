"""The forms that submit a job or a schedule."""

import hashlib
import json
import secrets
from collections.abc import Sequence
from dataclasses import dataclass

from rota.cli.actions import ACTIONS, command
from rota.cli.options import RECURRING, defined, exact
from rota.cli.web.argument_fields import Argument, arguments_of, values_of
from rota.cli.web.form import Form, with_values
from rota.cli.web.preview_schedule import TICKS, Timing, edited_timing, timing_of
from rota.sched.base.errors import UsageError
from rota.sched.handlers.signature import check_args
from rota.sched.model.names import HandlerRow, find_handler
from rota.sched.store.common.calendars import bound
from rota.sched.store.transaction import transaction
from rota.sched.timing.advice import exclusion_advice
from rota.sched.timing.schedule import Schedule
from rota.sched.timing.ticks import first_tick, first_ticks
lazy from rota.cli.web.connections import Desk, Query


@dataclass(kw_only=True)
class SubmitForm(Form):
    handler: HandlerRow
    arguments: Sequence[Argument]

    def words(self, typed: Query) -> list[str]:
        """The command has a name or job key, so that it stores one job however often it runs."""
        action, fields = ACTIONS[typed["do"]], {**typed, "id": typed["handler"]}
        args = exact(values_of(self.arguments, typed), self.handler.name, {self.handler.name: self.handler})
        check_args(self.handler.schema, args, self.handler.name)  # a misplaced secret must not reach a command line
        first, *rest = command(action, fields)
        rest = [f"--args={json.dumps(args, ensure_ascii=False)}", *rest] if args else rest
        if self.previews:
            _schedule(typed)
            if not typed.get("name", "").strip():
                raise action.inputs[0].empty()
        elif not typed.get("key", "").strip():
            digest = hashlib.sha256(repr([typed.get("once") or typed.get("token") or _nonce(), rest]).encode())
            rest.insert(0, f"--key=console-{digest.hexdigest()[:12]}")
        return [first, *rest]

    async def timing(self, desk: Desk, typed: Query) -> Timing | None:
        if not self.previews:
            return None
        client, schedule, tenant = desk.client, _schedule(typed), typed.get("tenant", "").strip() or None
        schedule = await client.run(transaction(reads=True)(bound)(client.store, schedule, tenant))
        now = await client.run(transaction(reads=True)(client.store.clock)())
        first_tick(schedule, now)  # raises if there is none
        return timing_of(schedule, first_ticks(schedule, now, TICKS), exclusion_advice(schedule, now), is_new=True)


def _schedule(typed: Query) -> Schedule:
    options = edited_timing(typed)
    if options.keys().isdisjoint(RECURRING):
        raise UsageError("a schedule needs times: fill in --cron, --every or --rrule")
    when, _ = defined(options)
    assert isinstance(when, Schedule)
    return when


def _nonce() -> str:
    return secrets.token_hex(8)


async def submit_form(desk: Desk, query: Query) -> Form:
    client, name, recurs = desk.client, query.get("handler", ""), query["do"] == "schedule"
    row = find_handler(name, await client.run(client.store.handlers()))
    calendars = [each.name for each in await client.calendars()] if recurs else []
    action, arguments = ACTIONS[query["do"]], arguments_of(row.schema)
    action = with_values(action, {each.name: "" for each in action.inputs}, queue=row.queues, calendar=calendars)
    return SubmitForm(
        action=action._replace(inputs=[*(each.field(query) for each in arguments), *action.inputs]),
        question=f"New {'schedule' if recurs else 'job'} for {name}",
        button=action.title,
        hidden={"handler": name, "once": _nonce()},
        previews=recurs,
        handler=row,
        arguments=arguments,
    )
