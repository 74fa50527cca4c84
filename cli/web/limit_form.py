"""The form that sets the rules of a limit, or of one of its keys."""

import json
from collections.abc import Mapping
from typing import Any

from rota.cli.actions import ACTIONS, is_edited
from rota.cli.options import option
from rota.cli.web.form import Form, with_values
from rota.sched.base.errors import UsageError
from rota.sched.model.limits import check_limit_name, rate_text, rules_text
from rota.sched.model.limits.gates import HOURS, StoredLimit, given_key
from rota.sched.store.transaction import transaction
lazy from rota.cli.web.connections import Desk, Query

_OF_HOURS = ("tz", "calendar")


class LimitForm(Form):
    def words(self, typed: Query) -> list[str]:
        """An emptied field removes its rule. The command needs hours together with their time zone and calendar."""
        fields = {each.name: each for each in self.action.inputs}
        values = {name: typed.get(name, "").strip() for name in ("id", *fields)}
        for name in fields.keys() & {"id", "key"}:
            if not values[name]:
                raise fields[name].empty()
        edited = {name for name in fields.keys() - {"id"} if is_edited(typed, name)}
        unset = sorted(name for name in edited.difference(_OF_HOURS) if not values[name])
        if edited & {*_OF_HOURS}:
            edited |= {*HOURS}
        if any(values[name] for name in edited & {*HOURS}):
            edited |= {*_OF_HOURS}
        words = [
            word
            for name, each in fields.items()
            if name in edited and values[name]
            for word in each.options(values[name])
        ]
        words += [option("key", self.hidden["key"])] if "key" in self.hidden else []
        if not edited - {"key"}:
            raise UsageError("there is nothing to save: change a field first")
        return ["limits", "set", *words, *(option("unset", name) for name in unset), "--", values["id"]]


async def limit_form(desk: Desk, query: Query) -> Form:
    """With `key` in the query, the form is for one limit key. With `new`, it asks for that key, or else for the limit."""
    client, name, keyed = desk.client, query.get("id", "").strip(), "key" in query
    known = await client.run(transaction(reads=True)(client.store.named_limits)([name])) if name.isprintable() else {}
    limit, asked = known.get(name, StoredLimit(name)), ("key" if keyed else "id") if "new" in query else None
    if asked != "id":
        check_limit_name(name)
    keys = limit.own.get("keys", {})
    own = (
        keys.get(given_key(query["key"]), {})
        if keyed
        else {rule: limit.own[rule] for rule in limit.own.keys() - {"keys"}}
    )
    values = {"running": str(own.get("running", "")), "rate": rate_text(own["rate"]) if "rate" in own else ""}
    values |= {"weight": str(own.get("weight", ""))} if keyed else _of_hours(own)
    hidden = {each: query[each] for each in ("id", "key", "new") if each in query and each != asked}
    hidden["effects"] = f"Its rules now: {rules}." if (rules := rules_text(limit)) else ""
    links = {}
    if limit.key and name in known and not keyed:
        same = {"do": "set-limit", "id": name}
        links = {f"Change key {key!r}": same | {"key": key} for key in sorted(keys)}
        links["New rules for one key"] = same | {"key": "", "new": "yes"}
    subject = f"key {query['key']!r} of limit {name}" if keyed else f"limit {name}"
    return LimitForm(
        action=with_values(
            ACTIONS["set-limit"],
            values | ({asked: ""} if asked else {}),
            id=[f"queue:{each['name']}" for each in (await desk.status()).queues],
            calendar=[each.name for each in await client.calendars()],
        ),
        question={"id": "New limit", "key": f"New rules for one key of limit {name}", None: f"Change {subject}"}[asked],
        hidden=hidden,
        version=json.dumps(own, sort_keys=True) if own else "",
        links=links,
    )


def _of_hours(own: Mapping[str, Any]) -> dict[str, str]:
    values = dict.fromkeys((*HOURS, *_OF_HOURS), "")
    for name in reversed(HOURS):
        if hours := own.get(name):
            values[name] = hours["cron"] if isinstance(hours["cron"], str) else "; ".join(hours["cron"])
            values |= {each: hours.get(each, "") for each in _OF_HOURS}
    return values
