"""Secret arguments in the sandbox: their types, their errors, and a rotation of the keys."""

from __future__ import annotations

import hashlib
import json
import logging
import traceback
from dataclasses import dataclass
from datetime import date
from typing import Annotated, Any

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESSIV
from pydantic import BaseModel, ConfigDict, Field, RootModel, SecretBytes, SecretStr, field_serializer
from rota import (
    App,
    Call,
    Client,
    Conflict,
    Context,
    DeadRun,
    Each,
    Limit,
    Retry,
    RunFailed,
    Submission,
    UsageError,
    every,
)
from rota.sched.base.masks import mask_text
from rota.sched.handlers.handler import Handler
from rota.sched.handlers.signature import check_args
from rota.sched.model.names import HandlerRow
from rota.sched.model.request import args_text
from rota.sched.node.settings import Settings
from rota.testing import Sandbox

OLD, NEW = "old-" * 8, "new-" * 8
TEXT = "correct horse"
SECRET, OTHER = SecretStr(TEXT), SecretStr("battery staple")


class Login(BaseModel):
    model_config = ConfigDict(strict=True)
    since: date = date(2026, 1, 1)
    phrase: SecretStr = Field(min_length=5)
    raw: SecretBytes | None = None


class Revealing(BaseModel):
    phrase: SecretStr

    @field_serializer("phrase", when_used="json")
    def reveal(self, value):
        return value.get_secret_value()


@dataclass
class Tree:
    phrase: SecretStr
    branches: list[Tree]


@pytest.fixture(autouse=True)
def use_keys(monkeypatch):
    def use(*keys):
        monkeypatch.setenv("ROTA_SECRET_KEYS", ",".join(keys))

    use(OLD)
    return use


@pytest.fixture
def app():
    return App("vault")


@pytest.fixture
def use(app):
    @app.handler
    def use(phrase: SecretStr, n: int = 0) -> int:
        return len(phrase)

    return use


def handler_of(annotation):
    def f(a):
        return a

    f.__annotations__ = {"a": annotation}
    return Handler(f, "vault")


@pytest.mark.parametrize(
    ("annotation", "given", "arrives"),
    [
        (SecretStr, SECRET, None),
        (SecretStr, TEXT, SECRET),
        (SecretStr, SecretStr(""), None),
        (SecretStr, SecretStr("é\0"), None),
        (SecretStr | None, SECRET, None),
        (str | SecretStr, TEXT, None),
        (str | SecretStr, SECRET, TEXT),
        (SecretBytes, SecretBytes(TEXT.encode()), None),
        (Annotated[SecretBytes, Field(max_length=256)], SecretBytes(bytes(range(256))[::-1]), None),
        (list[SecretStr], [SECRET, TEXT], [SECRET, SECRET]),
        (tuple[int, SecretStr], (1, SECRET), None),
        (dict[int, SecretStr], {1: SECRET, 2: OTHER}, None),
        (RootModel[list[SecretStr]], RootModel[list[SecretStr]]([SECRET]), None),
        (Login, Login(phrase=SECRET), None),
        (Login, Login(phrase=SECRET, raw=SecretBytes(b"\xff\x80")), None),
        (Login | None, {"phrase": TEXT}, Login(phrase=SECRET)),
        (Revealing, {"phrase": SECRET}, Revealing(phrase=SECRET)),
        (Revealing, Revealing(phrase=SECRET), None),
        (Tree, Tree(OTHER, [Tree(SECRET, [])]), None),
    ],
    ids=lambda value: ascii(value)[:30],
)
def test_a_secret_arrives_and_is_neither_in_the_call_nor_in_its_json(annotation, given, arrives):
    handler = handler_of(annotation)
    stored = args_text((call := handler.call(given)).args)
    assert "rota:secret" in stored
    assert TEXT not in stored + repr(call)
    check_args(handler.schema, json.loads(stored), "f")
    assert handler.invoke(None, json.loads(stored)) == (given if arrives is None else arrives)


@pytest.mark.parametrize(
    ("annotation", "given", "message"),
    [
        (str, SECRET, "only in an argument whose annotation has SecretStr"),
        (Any, {"a": SECRET}, "only in an argument whose annotation has SecretStr"),
        (tuple[str, SecretStr], (SECRET, SECRET), "would reach the handler as"),
        (Annotated[SecretStr, Field(max_length=5)], TEXT, "at most 5"),
        (SecretStr, [TEXT], "give text"),
        (SecretBytes, TEXT.encode() + b"\xff", "bytes"),
        (Login | None, {"phrase": TEXT, "more": 1}, "unknown field 'more'"),
        (Login | int, [{"phrase": TEXT}], "give an object"),
        (Tree, Tree(TEXT, []), "would reach the handler as"),
    ],
    ids=lambda value: ascii(value)[:30],
)
def test_a_refusal_does_not_quote_the_secret(annotation, given, message):
    with pytest.raises(UsageError, match=message) as caught:
        handler_of(annotation).call(given)
    assert TEXT not in str(caught.value)


def test_a_seal_has_the_documented_format():
    key_id, data = json.loads(args_text({"a": SECRET}))["a"]["rota:secret"].split(".")
    assert key_id == hashlib.sha256(OLD.encode()).hexdigest()[:8]
    plain = AESSIV(hashlib.sha512(OLD.encode()).digest()).decrypt(bytes.fromhex(data), None)
    assert plain == (TEXT.encode() + b"\x80").ljust(32, b"\0")


def test_without_a_key_only_the_sandbox_takes_a_secret(app, use, use_keys, tmp_path):
    use_keys()
    app.schedule("hourly", use.call(SECRET), every("1h"))
    with Sandbox(app) as sandbox:
        use.call(SECRET).submit()
        assert [run.result for run in sandbox.run_due()] == [len(TEXT)]
    with Client.open(f"sqlite:///{tmp_path}/jobs.db") as client, pytest.raises(UsageError, match="KEYS is not set"):
        client.submit(use.call(SECRET))


def test_a_bad_key_is_refused_and_no_key_is_shown(use_keys):
    with pytest.raises(UsageError, match=r"key 2 of ROTA_SECRET_KEYS has 5 characters.*openssl") as caught:
        Settings.from_env({"ROTA_SECRET_KEYS": f"{NEW},short"})
    use_keys(NEW, OLD)
    shown = f"{caught.value} {Settings.from_env({'ROTA_SECRET_KEYS': NEW})} {mask_text(f'{OLD} and {NEW}')}"
    assert not any(key in shown for key in (OLD, NEW, "short"))


def test_a_worker_without_the_key_leaves_the_job_to_others(app, use, use_keys):
    with Sandbox(app) as sandbox:
        job = sandbox.client.submit(use.call(SECRET))
        use_keys(NEW)
        sandbox.run_due()
        assert "argument use.phrase cannot be decrypted, because it is encrypted with key" in str(
            sandbox.client.explain(job)
        )
        use_keys(NEW, OLD)
        sandbox.advance("1m")
        assert sandbox.client.wait(job, 0) == len(TEXT)


@pytest.mark.tier("rest")
@pytest.mark.parametrize(
    ("args", "why"),
    [
        ({"phrase": {"rota:secret": "nonsense"}}, "damaged"),
        ({"phrase": SECRET, "n": SECRET}, "annotate it as SecretStr"),
    ],
)
def test_a_handler_never_gets_a_seal(app, use, args, why):
    with Sandbox(app) as sandbox:
        job = sandbox.client.submit(Call("use", args, "vault"))
        sandbox.advance("2h")
        with pytest.raises(RunFailed, match=why):
            sandbox.client.wait(job, 0)


def test_a_secret_that_is_stored_as_plain_text_arrives_with_a_warning(caplog):
    def earlier(phrase: SecretStr):
        return phrase

    assert Handler(earlier, "vault").invoke(None, {"phrase": TEXT}) == SECRET
    assert "earlier.phrase is secret, but a job has it as plain text" in caplog.text


@pytest.mark.parametrize(
    "submit",
    [
        lambda client, call: client.submit(call, key="k"),
        lambda client, call: client.submit(call, every("1h"), name="n"),
        lambda client, call: client.submit(Call("use", {}, "vault"), key="k", needs=[call]),
    ],
    ids=["key", "name", "needs"],
)
def test_a_repeated_submit_is_recognized_across_a_rotation(app, use, use_keys, submit):
    with Sandbox(app) as sandbox:
        first = submit(sandbox.client, use.call(SECRET))
        for keys in ([OLD], [NEW, OLD], [NEW]):
            use_keys(*keys)
            assert submit(sandbox.client, use.call(SECRET)).id == first.id
            for other in [use.call(SECRET, 1), use.call(OTHER)][: 1 + (OLD in keys)]:
                with pytest.raises(Conflict):
                    submit(sandbox.client, other)


@pytest.mark.parametrize(
    "submit",
    [
        lambda client, call: client.submit(call, key="k", timeout=5),
        lambda client, call: client.submit(call, every("1h"), name="n"),
        lambda client, call: client.submit(Call("use", {}, "vault"), key="k", needs=[call]),
        lambda client, call: client.submit_many([Submission(call, key="k")])[0],
    ],
    ids=["key", "name", "needs", "many"],
)
def test_a_call_by_name_is_the_same_request_as_the_handlers_own(app, use, submit):
    with Sandbox(app) as sandbox:
        first = submit(sandbox.client, Call("use", {"phrase": TEXT}, "vault"))
        assert TEXT not in str(sandbox.client.jobs())
        for call in (Call("use", {"phrase": TEXT}, "vault"), use.call(SECRET)):
            again = submit(sandbox.client, call)
            assert (again.id, again.duplicate) == (first.id, True)
        with pytest.raises(Conflict):
            submit(sandbox.client, Call("use", {"phrase": "battery staple"}, "vault"))


@pytest.mark.parametrize(
    "pass_on",
    [
        lambda ctx, call: ctx.submit(call),
        lambda ctx, call: ctx.follow(call),
        lambda ctx, call: ctx.add_members([call]),
        lambda ctx, call: ctx.call("child", call),
        lambda ctx, call: ctx.call("child", Call("vault.use", call.args)),
        lambda ctx, call: ctx.submit(call, key="k", on_conflict="keep", signal="s"),
    ],
    ids=["submit", "follow", "add_members", "call", "call without a queue", "signal"],
)
def test_a_handlers_call_by_name_encrypts_its_secret(app, use, pass_on):
    @app.handler
    def parent(ctx: Context) -> None:
        pass_on(ctx, Call("use", {"phrase": TEXT}, "vault"))

    @app.handler
    def waits() -> None: ...

    with Sandbox(app) as sandbox:
        sandbox.client.submit(waits.call(), needs=[parent.call()])
        child = next(run for run in sandbox.run_due() if run.handler == "use")
    assert (child.result, TEXT in str(child.args)) == (len(TEXT), False)


def test_a_declared_schedule_by_name_encrypts_its_secret(app, use):
    app.schedule("nightly", Call("use", {"phrase": TEXT}, "vault"), every("1h"))
    with Sandbox(app) as sandbox:
        sandbox.client.apply(app)
        assert sandbox.client.apply(app) == []
        assert "rota:secret" in sandbox.client.get("nightly").job["args"]["phrase"]


def test_the_queue_says_which_app_a_call_by_name_means_and_a_secret_needs_a_key(app, use, use_keys, tmp_path):
    with Client.open(f"sqlite:///{tmp_path}/rota.db") as client:
        client.store.migrate()
        for own, schema in (("vault", use.schema), ("shop", {"type": "object"})):
            client.run(client.store.announce([HandlerRow("use", own, own, schema)], [own]))
        jobs = [client.submit(Call("use", {"phrase": TEXT}, queue)) for queue in ("vault", "shop")]
        assert [TEXT in str(client.get(job).job["args"]) for job in jobs] == [False, True]
        use_keys()
        with pytest.raises(UsageError, match="ROTA_SECRET_KEYS is not set"):
            client.submit(Call("use", {"phrase": TEXT}, "vault"))
        assert len([*client.jobs()]) == 2


def test_a_secret_is_in_no_progress_note_stream_or_logged_exception(app, caplog):
    notes = []

    @app.handler(retry=Retry(attempts=1))
    def careless(ctx: Context, phrase: SecretStr) -> None:
        text = phrase.get_secret_value()
        ctx.progress(0.5, f"{'.' * 490}{text}")
        notes.append(ctx._attempt.progress)
        ctx.emit({"tried": [f"with {text}", 7], text: "password=stays"})
        raise OSError("down") from ValueError(text)

    with Sandbox(app) as sandbox:
        job = sandbox.client.submit(careless.call(SECRET))
        sandbox.run_due()
        values = [item.value for item in sandbox.client.stream(job, follow=False) if item.kind == "value"]
    assert values == [{"tried": ["with ***", 7], "***": "password=stays"}]
    assert json.loads(notes[0])["note"].lstrip(".") == "***"
    (logged,) = ["".join(traceback.format_exception(*each.exc_info)) for each in caplog.records if each.exc_info]
    assert "ValueError: ***" in logged


def test_children_keep_their_results_across_a_rotation(app, use, use_keys):
    phrases = [SECRET, OTHER]

    @app.handler
    def parent(ctx: Context) -> list[int]:
        lengths = ctx.call_all("all", [use.call(each) for each in phrases])
        by_name = ctx.call("one", Call("use", {"phrase": SECRET}))
        ctx.sleep("rest", "1h")
        return [*lengths, by_name]

    with Sandbox(app) as sandbox:
        job = sandbox.client.submit(parent.call())
        sandbox.advance("1m")
        use_keys(NEW, OLD)
        phrases.reverse()
        sandbox.advance("2h")
        assert sandbox.client.wait(job, 0) == [len(OTHER), len(SECRET), len(SECRET)]
        assert [run.handler for run in sandbox.runs].count("use") == 3


def test_a_retry_after_a_rotation_repeats_no_submit(app, use, use_keys):
    @app.handler(retry=Retry(attempts=2))
    def parent(ctx: Context):
        if ctx.attempt == 2:
            ctx.submit(use.call(OTHER))
        ctx.submit(use.call(SECRET))
        use_keys(NEW, OLD)
        assert ctx.attempt == 2

    with Sandbox(app) as sandbox:
        sandbox.client.submit(parent.call())
        results = [run.result for run in sandbox.advance("1h") if run.handler == "use"]
    assert results == [len(SECRET), len(OTHER)]


def test_an_apply_changes_a_schedule_only_to_encrypt_it_with_a_new_key(app, use, use_keys):
    app.schedule("hourly", use.call(SECRET), every("1h"))
    with Sandbox(app) as sandbox:
        sandbox.client.apply(app)
        assert sandbox.client.apply(app) == []
        use_keys(NEW, OLD)
        assert [each.what for each in sandbox.client.apply(app)] == ["changed"]
        use_keys(NEW)
        assert {run.result for run in sandbox.advance("2h")} == {len(TEXT)}


def test_a_secret_can_be_the_key_of_a_limit(app):
    @app.handler(limit=Limit("api", key="phrase", each=Each(rate="1/h")))
    def limited(phrase: SecretStr):
        pass

    with Sandbox(app) as sandbox:
        sandbox.client.submit_many(limited.call(each) for each in (SECRET, SECRET, OTHER))
        assert len(sandbox.advance("1m")) == 2


def test_an_update_encrypts_a_secret_and_refuses_plain_text(app):
    @app.handler
    def log_in(login: Revealing, phrase: SecretStr) -> int:
        return len(login.phrase) + len(phrase)

    with Sandbox(app) as sandbox:
        sandbox.client.submit(log_in.call(Revealing(phrase=OTHER), OTHER), every("1h"), name="n")
        with pytest.raises(UsageError, match=r"log_in\.phrase is secret, but was given as plain text"):
            sandbox.client.update("n", arg={"phrase": TEXT})
        sandbox.client.update("n", args={"login": Revealing(phrase=SECRET), "phrase": SECRET})
        assert TEXT not in str(sandbox.client.get("n"))
        assert {run.result for run in sandbox.advance("2h")} == {2 * len(TEXT)}


def test_on_dead_can_pass_a_secret_on_but_sees_it_in_no_error_or_log(app, use):
    seen = []

    @app.handler
    def report(ctx: Context, dead: DeadRun):
        seen.append(dead)
        ctx.follow(use.call(**dead.args))

    @app.handler(retry=Retry(attempts=1), on_dead=report)
    def careless(phrase: SecretStr):
        logging.getLogger("vault").warning("trying %s", phrase.get_secret_value())
        raise ValueError(f"https://example.com/?q={phrase.get_secret_value().replace(' ', '%20')}")

    with Sandbox(app) as sandbox:
        sandbox.client.submit(careless.call(SECRET))
        assert sandbox.advance("1m")[-1].result == len(TEXT)
    assert seen[0].error_message == "https://example.com/?q=***"
    assert "horse" not in repr(seen)


@pytest.mark.parametrize(
    "leak",
    [
        lambda ctx: SECRET,
        lambda ctx: Login(phrase=SECRET),
        lambda ctx: ctx.step("s", lambda: SECRET),
        lambda ctx: ctx.step("s", Login, phrase=SECRET),
        lambda ctx: ctx.checkpoint({"a": SECRET}),
        lambda ctx: ctx.submit(Call("leaky", {}, "vault"), key="k", on_conflict="keep", signal=("s", SECRET)),
    ],
    ids=["result", "model", "step", "model of a step", "checkpoint", "signal"],
)
def test_a_secret_outside_the_arguments_is_refused(app, leak):
    @app.handler(retry=Retry(attempts=1))
    def leaky(ctx: Context):
        return leak(ctx)

    with Sandbox(app) as sandbox:
        job = sandbox.client.submit(leaky.call())
        sandbox.run_due()
        with pytest.raises(RunFailed, match=r"only in an argument|SecretStr.* is not JSON"):
            sandbox.client.wait(job, 0)
