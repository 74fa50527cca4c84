"""Reasons and remedies are for people. Only `sched/base/stored_words.py` has words that Rota reads back."""

import ast
from pathlib import Path
from string import Formatter

import pytest
from rota import App, Context, Each, Limit, NoRetry, after
from rota.cli.web.charts import Bar, bars
from rota.contrib.celery import report_outcomes
from rota.sched.base import stored_words
from rota.sched.base.stored_words import Skip
from rota.sched.client.explain import reasons
from rota.sched.client.explain.reasons import CODES
from rota.sched.gateway.answers import redriven
from rota.sched.model import refusals
from rota.sched.model.limits import PauseLimit, free_room
from rota.sched.model.states import Outcome
from rota.testing import Sandbox

ROOT = Path(__file__).parents[3]


def nodes(*folders):
    for path in (path for folder in folders for path in sorted((ROOT / folder).rglob("*.py"))):
        if not {"migrations", "conformance"} & {*path.parts}:
            yield from ((path.relative_to(ROOT).as_posix(), node) for node in ast.walk(ast.parse(path.read_text())))


def texts(node):
    parts = getattr(node, "elts", None) or (node.values if isinstance(node, ast.JoinedStr) else ())
    parts = (node.body, node.orelse) if isinstance(node, ast.IfExp) else parts
    own = [node.value] if isinstance(node, ast.Constant) and isinstance(node.value, str) else []
    return own + [text for part in parts for text in texts(part)]


def test_the_axis_of_a_chart_does_not_depend_on_the_words_of_its_bars():
    chart = bars([Bar(7, "09:30", "runs: 7")], "runs")
    assert ("<span>09:30</span>" in chart, "09:30 UTC: runs: 7" in chart) == (True, True)


def test_the_reference_has_exactly_the_codes_that_explain_gives():
    calls = (node for _, node in nodes("sched/client/explain") if isinstance(node, ast.Call))
    given = {text for call in calls if getattr(call.func, "id", None) == "Finding" for text in texts(call.args[0])}
    assert given | {*Outcome.__args__} == {*CODES}


def test_the_stored_words_are_those_of_earlier_releases():
    series = Skip.of("misfire: 3 ticks from this one to 2030-01-01T00:02:00.000000Z were skipped (policy (skip))")
    assert (series.policy, series.last, series.why) == ("misfire", "2030-01-01T00:02:00.000000Z", "policy (skip)")
    assert Skip.of("overlap: this tick was skipped (it ran)")[:3] == ("overlap", "this tick was skipped (it ran)", None)
    root = "it needs job a, which was cancelled"
    assert stored_words.through_chain("c", f"it needs job b, which cannot run, because {root}").endswith(f"se {root}")
    stored = (None, "late", "expired: late")
    assert [stored_words.with_outcome("expired", each) for each in stored] == ["expired", *["expired: late"] * 2]
    assert [stored_words.without_outcome("expired", each) for each in stored] == ["expired", "late", "late"]
    assert stored_words.AMBIGUOUS == "is in more than one app"
    assert report_outcomes.KNOWN_TO_CELERY == (
        "Celery has discarded the task, because it was revoked or has expired",
        "the task has raised the expected error",
        "the task has expired",
    )


@pytest.mark.tier("rest")
@pytest.mark.parametrize(
    ("maker", "templates", "folders"),
    [
        ("say", reasons.FACTS, ["sched/client/explain"]),
        ("do", reasons.REMEDIES, ["sched/client/explain"]),
        ("refusal", refusals.WORDS, ["sched/store", "sched/client"]),
    ],
    ids=["facts", "remedies", "refusals"],
)
def test_each_kind_has_words_and_gets_the_data_that_they_name(maker, templates, folders):
    used = set()
    for path, call in nodes(*folders):
        if isinstance(call, ast.Call) and getattr(call.func, "id", None) == maker:
            kinds = texts(call.args[0])
            assert kinds, f"{path}:{call.lineno} computes its kind"
            for kind in kinds:
                fields = {name.partition("[")[0] for _, name, *_ in Formatter().parse(templates[kind]) if name}
                assert fields <= {each.arg for each in call.keywords}, f"{path}:{call.lineno}"
            used |= {*kinds}
    assert used == {*templates}


@pytest.fixture
def waiting():
    """A sandbox with jobs that wait for different things, and their ids by name."""
    app = App("pay")
    transfer = app.handler(name="transfer", limit=Limit("bank", running=1))(lambda: None)
    mail = app.handler(name="mail", limit=Limit("mail", key="to", each=Each(rate="1/h")))(lambda to: None)

    @app.handler
    def dies() -> None:
        raise NoRetry("no")

    @app.handler
    def approve(ctx: Context) -> None:
        ctx.wait_for("yes")

    @app.handler
    def parent(ctx: Context) -> None:
        ctx.call("child", approve.call())

    with Sandbox(app) as box:
        submit = box.client.submit
        box.client.run(box.client.store.limits(PauseLimit("bank", None, "ops")))
        jobs = {"held": submit(transfer.call()), "mailed": submit(mail.call("a")), "slow": submit(mail.call("a"))}
        jobs |= {name: submit(dies.call(), order_key="k") for name in ("dead", "behind")}
        jobs |= {"parent": submit(parent.call()), "later": submit(dies.call(), after("1h"))}
        paused = [submit(dies.call()) for _ in range(2)]
        for job in paused:
            box.client.pause(job)
        jobs |= {"batch": submit(dies.call(), needs=paused), "blocked": submit(dies.call(), needs=[jobs["dead"]])}
        box.run_due()
        yield box.client, jobs


def test_other_words_change_neither_the_reasons_nor_their_order_nor_their_remedies(waiting, monkeypatch):
    client, jobs = waiting
    before = {name: client.explain(job) for name, job in jobs.items()}
    assert before["held"][0].remedy == "rota limits resume bank"
    assert before["slow"][0].remedy == "rota limits set mail --key=a --rate N/s"
    assert "A redrive keeps its place" in before["behind"][0].text

    cause = free_room.Gauge.cause
    monkeypatch.setattr(free_room.Gauge, "cause", lambda *args: cause(*args)._replace(why="other words"))
    monkeypatch.setattr(reasons, "FACTS", {kind: kind for kind in reasons.FACTS})
    monkeypatch.setattr(reasons, "REMEDIES", {kind: kind for kind in reasons.REMEDIES})
    after_rewording = {name: client.explain(job) for name, job in jobs.items()}
    for name, found in after_rewording.items():
        assert [(each.code, bool(each.remedy)) for each in found] == [
            (each.code, bool(each.remedy)) for each in before[name]
        ]
    assert {name: [each.remedy for each in found] for name, found in after_rewording.items()} == {
        "held": ["resume_limit"],
        "mailed": [""],
        "slow": ["raise_rate"],
        "dead": ["redrive", "list_line"],
        "behind": ["redrive"],
        "parent": ["list_members", "signal"],
        "later": ["run_now"],
        "batch": ["list_members", "resume_members"],
        "blocked": ["redrive"],
    }
    assert after_rewording["behind"][0].text == "behind the_first dead way_out"


def test_refusals_with_the_same_words_still_count_by_their_kind(waiting, monkeypatch):
    client, jobs = waiting
    monkeypatch.setattr(refusals, "WORDS", dict.fromkeys(refusals.WORDS, "no"))
    spared = client.redrive(handler="dies", max_redrives=0)
    refused = client.redrive(jobs["dead"], from_step="none")
    assert [[*each.left.values()] for each in (spared, refused)] == [["no"], ["no"]]
    assert [redriven(each)["left_alone"] for each in (spared, refused)] == [1, 0]


def test_a_refusal_is_plain_text_with_a_kind_beside_it(waiting):
    client, jobs = waiting
    done = client.redrive(jobs["dead"], from_step="none")
    assert ([*map(type, done.left.values())], [*done.kinds.values()]) == ([str], ["no_step"])
