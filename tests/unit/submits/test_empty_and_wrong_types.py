"""No empty value counts as "not given", and a wrong type raises UsageError.

The tests find the parameters, options and fields themselves, so they also cover those that are added later.
"""

import inspect
import json
from contextlib import suppress
from dataclasses import fields
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
import typer
from rota import (
    App,
    AsyncClient,
    Breaker,
    Client,
    Each,
    Limit,
    NoRetry,
    NotFound,
    Retry,
    RetryAfter,
    RotaError,
    Snooze,
    UsageError,
    after,
    at,
    cron,
    every,
)
from rota.cli import actions
from rota.cli.main import app as commands
from rota.sched.apps.app import ScheduleOptions
from rota.sched.base.ids import new_job_id
from rota.sched.client.client import Requests
from rota.sched.gateway import commands as amqp
from rota.sched.gateway import schemas
from rota.sched.handlers.handler import HandlerOptions
from rota.sched.handlers.signature import check_args
from rota.sched.model.access import Right
from rota.sched.model.filters import JobKeywords, RunKeywords, Which
from rota.sched.model.names import HandlerRow
from rota.sched.model.request import Options
from rota.sched.model.retry_and_policy import OWN
from rota.sched.node.settings import Settings
from rota.sched.timing.schedule import Schedule
from rota.testing import Sandbox
from typer.testing import CliRunner

app = App("shop")


@app.handler
def fail(why: str = "") -> None:
    raise NoRetry(why)


@pytest.fixture
def box():
    with Sandbox(app, datetime(2026, 1, 1, 8, 30, tzinfo=UTC)) as box:
        box.client.submit(fail.call(), cron("0 * * * *"), name="hourly")
        yield box


# Python.

ODD = {"''": "", "' '": " ", "[]": [], "{}": {}, "0": 0, "False": False, "b''": b"", "None": None, "object": object()}
ODD |= {"['']": [""], "'no'": "no"}
MEANINGFUL = {
    "''": "reason by Client.name Client.open.name",
    "' '": "reason by Client.name Client.open.name",
    "[]": "closed open weekend exclude items needs last_runs.jobs",
    "{}": "closed open weekend args update.arg set_arg retry meta App.weights exclude last_runs.jobs",
    "0": "max_redrives wait.timeout erase.timeout jitter grace catchup_window base delay seconds duration priority",
    "False": "backfilled regardless release_on_dead prune inherit_tenant",
    "'no'": "reason by name key queue tenant handler error cause target runs job awaits from_step order_key approval on_late search",
}
"""The odd values that are valid for a parameter. Flags also take False, and optional parameters take None."""
MEANINGFUL |= {
    text: f"{MEANINGFUL.get(text, '')} signal.value" for text in ODD.keys() - {"b''", "object"}
}  # any JSON is a value
for blank in ("''", "' '"):  # a limit key is any text, and the empty one stands for the runs without one
    MEANINGFUL[blank] += " set_limit.key unset_limit.key pause_limit.key resume_limit.key"
for empty in ("[]", "{}"):
    MEANINGFUL[empty] += " except_queues unset"
MEANINGFUL["'no'"] += " cron.calendar"  # the hours of a limit need no roll
POLICIES = [each.name for each in fields(Schedule)]
CALL, NINE = fail.call(), datetime(2030, 1, 1, 9, tzinfo=UTC)


def accepted(name, function, valid, more=()):
    """The odd values for which a function raises no UsageError, by parameter. `more` names its `**` parameters."""
    parameters = inspect.signature(function).parameters
    found = []
    for each in [*(each for each, p in parameters.items() if p.kind != p.VAR_KEYWORD), *more]:
        default = parameters[each].default if each in parameters else None
        for text, value in ODD.items():
            fine = {each, f"{name}.{each}"} & set(MEANINGFUL.get(text, "").split())
            if fine or (value is default and text in {"None", "False"}):
                continue
            try:
                if each in parameters and parameters[each].kind == inspect.Parameter.VAR_POSITIONAL:
                    function(value)
                else:
                    function(**valid | {each: value})
            except UsageError:
                continue
            except (TypeError, AttributeError, RotaError) as error:
                found.append(f"{each}={text}: {error!r}")
            else:
                found.append(f"{each}={text}")
    return found


REQUESTS = {
    "submit": ({"call": CALL, "when": after("1h")}, Options.__annotations__),
    "submit_many": ({"items": [CALL]}, ()),
    "update": ({"target": "hourly", "run_now": True}, [*POLICIES, *OWN, "queue"]),
    "pause_queue": ({"queue": "shop"}, ()),
    "resume_queue": ({"queue": "shop"}, ()),
    "limits": ({}, ()),
    "set_limit": ({"name": "queue:shop", "running": 1}, ()),
    "unset_limit": ({"name": "queue:shop"}, ()),
    "pause_limit": ({"name": "queue:shop"}, ()),
    "resume_limit": ({"name": "queue:shop"}, ()),
    "pause_all": ({}, ()),
    "resume_all": ({}, ()),
    "calendar": ({"name": "US"}, ()),
    "calendars": ({}, ()),
    "set_calendar": ({"name": "factory"}, ()),
    "delete_calendar": ({"name": "factory"}, ()),
    "wait": ({"target": "hourly", "timeout": 0}, ()),
    "apply": ({"app": app}, ()),
    "next_ticks": ({"target": "hourly", "count": 3}, ()),
    "signal": ({"target": "once", "name": "go"}, ()),
    "approvals": ({}, ()),
    "approve": ({"target": "once", "approval": "a1"}, ()),
    "deny": ({"target": "once", "approval": "a1"}, ()),
    "backfill": ({"target": "hourly", "start": "2020-01-01", "end": "2020-01-01", "dry_run": True}, ()),
    "cancel": ({"target": "hourly"}, RunKeywords.__annotations__),
    "jobs": ({}, JobKeywords.__annotations__),
    "schedules": ({}, JobKeywords.__annotations__),
    "causes": ({}, RunKeywords.__annotations__),
    "last_runs": ({"jobs": []}, ()),
    "history_days": ({}, ()),
    "for_tenant": ({"tenant": "acme"}, ()),
    "timeline": ({"tenant": "acme"}, ()),
    "ended_schedules": ({}, ()),
    "runs": ({}, RunKeywords.__annotations__),
    "dead": ({}, RunKeywords.__annotations__),
    "redrive": ({"queue": "shop"}, Which.__annotations__),
    "discard": ({"queue": "shop"}, Which.__annotations__),
    "erase": ({"tenant": "nobody"}, ()),
}


@pytest.mark.parametrize(
    "name", [name for name in dir(Requests) if not name.startswith("_") and name not in {"open", "brief"}]
)
def test_each_parameter_of_a_request_refuses_odd_values(box, name):
    valid, more = REQUESTS.get(name, ({"target": "hourly"}, ()))
    box.client.submit(CALL, after("1h"), key="once")
    assert accepted(name, getattr(box.client, name), valid, more) == []


def test_each_parameter_of_a_cancel_with_filters_refuses_odd_values(box):
    assert accepted("cancel", box.client.cancel, {"queue": "shop"}, RunKeywords.__annotations__) == []


def declare(**options):
    def job() -> None: ...

    App("shop").handler(job, **options)


def schedule(name, call, when, **options):
    App("shop").schedule(name, call, when, **options)


def sandbox(app, start=None):
    Sandbox(app, start).close()


@pytest.mark.parametrize(
    ("function", "valid", "more"),
    [
        (Client.open, {"store_url": "sqlite:///unused.db"}, ()),
        (App, {"name": "shop"}, ()),
        (declare, {}, HandlerOptions.__annotations__),
        (schedule, {"name": "hourly", "call": CALL, "when": every("1h")}, [*ScheduleOptions.__annotations__, "expect"]),
        (cron, {"expression": "0 * * * *"}, POLICIES),
        (every, {"interval": "1h"}, set(POLICIES) - {"every"}),
        (at, {"instant_": NINE}, ()),
        (after, {"delay": 1}, ()),
        (Retry, {}, ()),
        (Limit, {"name": "stripe", "running": 1}, ()),
        (Each, {"running": 1}, ()),
        (Breaker, {"on": OSError}, ()),
        (Snooze, {"seconds": 1}, ()),
        (RetryAfter, {"seconds": 1}, ()),
        (sandbox, {"app": app}, ()),
    ],
)
def test_each_parameter_of_a_declaration_refuses_odd_values(function, valid, more):
    name = "Client.open" if function == Client.open else function.__name__
    assert accepted(name, function, valid, more) == []


def test_each_parameter_of_a_submit_in_a_handler_refuses_odd_values():
    own, found = App("shop"), []

    @own.handler
    def parent(ctx) -> None:
        found.extend(accepted("submit", ctx.submit, {"call": CALL, "when": after("1h")}, Options.__annotations__))

    with Sandbox(own) as box:
        box.client.submit(parent.call())
        assert box.run_due()[0].outcome == "succeeded"
    assert found == []


async def test_a_filter_that_is_empty_or_misspelled_discards_nothing(box):
    box.client.submit(fail.call("no such user"))
    box.run_due()
    async with AsyncClient(box.client.store) as client:
        with pytest.raises(UsageError, match=r"error is empty \(' '\): give a value, or leave it out"):
            await client.discard(error=" ")
        with pytest.raises(UsageError, match="unknown filter 'tennant': use queue, handler, tenant"):
            await client.discard(queue="shop", tennant=None)
        assert len(await client.discard(everything=True)) == 1


def test_until_narrows_the_dead_runs_of_a_job(box):
    box.advance("2h")
    seen = box.now
    box.advance("1h")
    assert len(box.client.discard("hourly", until=seen)) == 2
    assert len(box.client.get("hourly").dead) == 1


# The command line.


def leaves(group, words=()):
    for name, each in group.commands.items():
        yield from leaves(each, (*words, name)) if hasattr(each, "commands") else [((*words, name), each)]


COMMANDS = dict(leaves(typer.main.get_command(commands)))
MAY_BE_EMPTY = {
    "--reason": {"cancel", "pause", "resume", "trigger", "update", "discard", "limits pause", "limits resume"},
    "--tenant": {"access allow", "access revoke"},
    "--key": {"limits set", "limits unset", "limits pause", "limits resume"},
}


@pytest.mark.tier("rest")
@pytest.mark.parametrize("words", COMMANDS, ids=" ".join)
def test_each_option_and_argument_refuses_an_empty_value(words, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(Settings, "from_env", None)  # no command gets as far as a store
    parameters = [each for each in COMMANDS[words].params if not getattr(each, "is_flag", False)]
    arguments = [each for each in parameters if each.param_type_name == "argument"]
    for each in parameters:
        for empty in ("", " \t"):
            given = [empty if other is each else "x" for other in arguments]
            given += [f"{other.opts[0]}=x" for other in parameters if other.required and other not in arguments]
            given += [] if each in arguments else [each.opts[0], empty]
            done = CliRunner().invoke(commands, [*words, *given])
            name = each.metavar if each in arguments else each.opts[0]
            refused = done.exit_code == 2 and name in done.output
            assert refused != (" ".join(words) in MAY_BE_EMPTY.get(name, ())), (given, done.output)


def test_a_setting_that_names_nothing_is_refused_where_its_default_would_do_harm():
    with pytest.raises(UsageError, match="ROTA_QUEUES is ' ,': name a queue"):
        Settings.from_env({"ROTA_QUEUES": " ,"})
    assert Settings.from_env({"ROTA_HISTORY_KEEP": ""}).history_keep is None, "the stored value applies"


@pytest.mark.parametrize("selection", [["--all"], ["--reason", "schema"]])
def test_an_empty_namespace_does_not_drop_the_messages_of_the_default_one(selection, monkeypatch):
    monkeypatch.setenv("ROTA_NAMESPACE", "")
    monkeypatch.delenv("ROTA_BROKER", raising=False)
    done = CliRunner().invoke(commands, ["parked", "drop", *selection])
    assert (done.exit_code, "ROTA_NAMESPACE is empty" in done.output) == (2, True)
    assert "no broker" in CliRunner().invoke(commands, ["parked", "drop", *selection, "--namespace", "a"]).output


@pytest.mark.parametrize("option", ["--in", "--at", "--cron", "--every"])
def test_none_as_the_time_of_a_submit_does_not_mean_now(option, monkeypatch):
    monkeypatch.setattr(Settings, "from_env", None)
    done = CliRunner().invoke(commands, ["submit", "fail", option, "none"])
    assert (done.exit_code, f"{option} is 'none'" in done.output) == (2, True)


@pytest.mark.parametrize("name", [".fail", "shop."])
def test_a_handler_name_with_an_empty_part_selects_nothing(box, name):
    with pytest.raises(UsageError, match="has an empty part"):
        box.client.discard(handler=name)


# The console.


@pytest.mark.parametrize("name", actions.ACTIONS["discard"].scope)
@pytest.mark.parametrize("empty", ["", " "])
def test_a_form_with_an_empty_part_of_its_selection_is_refused(name, empty):
    with pytest.raises(UsageError, match=f"{name} is empty"):
        actions.command(actions.ACTIONS["discard"], {"queue": "mail", "handler": "send", name: empty})


@pytest.mark.parametrize("name", [each.name for each in actions.ACTIONS["update"].inputs])
def test_a_field_that_the_user_has_emptied_does_not_restore_the_default(name):
    with pytest.raises(UsageError, match=r"the field “.+” is empty"):
        actions.command(actions.ACTIONS["update"], {"id": "nightly", name: "", f"was:{name}": "Europe/Paris"})


# AMQP.

BODIES = {"job.submit": {"handler": "fail", "key": "k"}, "job.redrive": {"queue": "shop"}}


def paths(schema, path=()):
    """The fields of a schema, each with the steps that lead to it."""
    for name, each in schema.get("properties", {}).items():
        yield (*path, name)
        for kind in each.get("anyOf", [each]):
            yield from paths(kind, (*path, name))


@pytest.mark.filterwarnings("ignore:exclude is empty")
@pytest.mark.parametrize("kind", [name for name in schemas.NAMES if name.startswith("job.")])
def test_each_field_of_a_command_refuses_an_empty_value(box, kind):
    valid = BODIES.get(kind, {"id": "hourly", "run_now": True} if kind == "job.update" else {"id": "hourly"})
    known, found = {"fail": HandlerRow("fail", "shop", "shop", fail.schema)}, set()

    def carry_out(body):
        properties = SimpleNamespace(
            type=kind, user_id="ann", message_id=new_job_id(), app_id=None, reply_to=None, headers=None
        )
        command = amqp.read(SimpleNamespace(properties=properties, redelivered=False, body=json.dumps(body).encode()))
        if isinstance(command, amqp.SubmitCommand):
            amqp.job_of(command, known)
        else:
            box.client._do(command(box.client.store))

    box.client.run(box.client.store.access(allow=[Right("ann", "change"), Right("ann", "redrive")]))
    for first, *rest in paths(schemas.schema(kind)):
        for empty in ("", " ", [], {}):
            inner = {"cron": "0 * * * *"} if first == "when" and rest[:1] not in (["at"], ["after"], ["every"]) else {}
            value = empty
            for step in reversed(rest):
                value = inner | {step: value}
            with suppress(UsageError):
                with suppress(NotFound):  # an earlier command has cancelled the job
                    carry_out(valid | {first: value})
                found.add(f"{[first, *rest][-1]}={empty!r}")
    assert found <= {
        "reason=''",
        "reason=' '",
        "args={}",
        "arg={}",
        "meta={}",
        "set={}",
        "retry={}",
        "exclude=[]",
        "needs=[]",
    }


@pytest.mark.parametrize("member", [False, True])
def test_a_command_cannot_bring_the_checksum_that_vouches_for_a_pickle(member):
    body = {"handler": "fail", "meta": {"rota.checksum": "0" * 40}}
    body = {"handler": "fail", "needs": [body]} if member else body
    properties = SimpleNamespace(
        type="job.submit", user_id="ann", message_id=new_job_id(), app_id=None, reply_to=None, headers=None
    )
    command = amqp.read(SimpleNamespace(properties=properties, body=json.dumps(body).encode()))
    with pytest.raises(UsageError, match="which only Rota sets"):
        amqp.job_of(command, {"fail": HandlerRow("fail", "shop", "shop", fail.schema)})


@pytest.mark.tier("rest")
@pytest.mark.parametrize("window", [None, "5m"])
def test_a_schedule_whose_jitter_is_none_survives_missed_ticks(window):
    shop = App("shop")
    tick = shop.handler(name="tick")(lambda: None)
    with Sandbox(shop) as box:
        job = box.client.submit(tick.call(), cron("* * * * *", jitter=None, misfire="run_all", catchup_window=window))
        box.client.pause(job)
        box.advance("10m")
        box.client.resume(job)
        box.advance("1m")
        assert len(box.advance("2m")) == 2


def test_an_argument_with_an_empty_name_is_unknown():
    with pytest.raises(UsageError, match="''"):
        check_args(App("shop").handler(name="tick")(lambda: None).schema, {"": 2}, "tick")
