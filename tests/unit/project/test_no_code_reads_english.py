"""Reasons and remedies are for people. Only `sched/base/stored_words.py` has words that Rota reads back."""

import ast
import re
from pathlib import Path

import jinja2
import pytest
from rota import App, Each, Limit, NoRetry
from rota.cli.web.charts import Bar, bars
from rota.sched.base import stored_words
from rota.sched.base.stored_words import Skip
from rota.sched.client.explain import reasons
from rota.sched.client.explain.codes import CODES
from rota.sched.model.limits import PauseLimit, gauge
from rota.sched.model.states import Outcome
from rota.testing import Sandbox

ROOT = Path(__file__).parents[3]
READS = {"startswith", "endswith", "partition", "rpartition", "removeprefix", "removesuffix", "split", "find"}
READS |= {"replace", "compile", "match", "fullmatch", "search", "findall", "sub"}
OF_OTHERS = {
    "sched/broker/rabbitmq/declare.py",
    "sched/broker/rabbitmq/owner.py",
    "sched/facade/contrib/django/handler_transaction.py",
    "sched/store/common/connection_limit.py",
    "sched/store/postgres/connections/find_commit.py",
    "sched/store/postgres/connections/link.py",
    "sched/store/postgres/jobs/on_conflict.py",
    "sched/store/sql/link.py",
    "sched/watchdog.py",
    "workers/running/last_words.py",
}
"""The files that read SQL, or the messages of servers and of Python."""
NAMES = {"day of week", "day of month", "delivered twice", "handler ended"}
"""Kinds whose names have several words."""


def nodes(*folders):
    for path in (path for folder in folders for path in sorted((ROOT / folder).rglob("*.py"))):
        if not {"migrations", "conformance"} & {*path.parts}:
            yield from ((path.relative_to(ROOT).as_posix(), node) for node in ast.walk(ast.parse(path.read_text())))


def texts(node):
    parts = getattr(node, "elts", None) or (node.values if isinstance(node, ast.JoinedStr) else ())
    own = [node.value] if isinstance(node, ast.Constant) and isinstance(node.value, str) else []
    return own + [text for part in parts for text in texts(part)]


def test_no_code_compares_a_text_with_several_words():
    found = set()
    for path, node in nodes("sched", "workers", "cli"):
        reads = isinstance(node, ast.Call) and getattr(node.func, "attr", None) in READS
        given = node.args[:1] if reads else [node.left, *node.comparators] if isinstance(node, ast.Compare) else []
        found |= {(path, text) for each in given for text in texts(each) if re.search("[a-z]{2} [a-z]{2}", text)}
    assert sorted(each for each in found if each[0] not in OF_OTHERS and each[1] not in NAMES) == []


def test_no_template_compares_or_edits_words():
    kinds, found = jinja2.nodes, []
    for path in sorted((ROOT / "cli/web/templates").glob("*.html")):
        for node in jinja2.Environment(autoescape=True).parse(path.read_text()).find_all(kinds.Expr):
            name = getattr(node.node, "attr", None) if isinstance(node, kinds.Call) else getattr(node, "name", None)
            args = getattr(node, "args", [])
            given = args[:1] if name in READS else args if name in {"eq", "in", "selectattr", "rejectattr"} else []
            for each in [node] if isinstance(node, kinds.Compare) else given:
                constants = [each] if isinstance(each, kinds.Const) else each.find_all(kinds.Const)
                found += [(path.name, one.value) for one in constants if " " in str(one.value)]
    assert found == []


def test_the_axis_of_a_chart_does_not_depend_on_the_words_of_its_bars():
    chart = bars([Bar(7, "09:30", "runs: 7")], "runs")
    assert ("<span>09:30</span>" in chart, "09:30 UTC: runs: 7" in chart) == (True, True)


def test_one_module_of_the_model_and_one_of_each_store_know_the_times_that_stand_for_waiting():
    times, found = {"FOREVER", "BEHIND", "NEEDS", "HELD"}, set()
    for path, node in nodes("sched", "workers", "cli"):
        imports = getattr(node, "module", None) == "rota.sched.model.waits" and {a.name for a in node.names} & times
        reads = isinstance(node, ast.Attribute) and ast.unparse(node.value) == "waits" and node.attr in times
        if imports or reads or any(re.search(r"9999-12-\d\d[T ]00", text) for text in texts(node)):
            found.add(path)
    assert found == {"sched/model/waits.py", "sched/store/postgres/fragments.py", "sched/store/sql/tables.py"}


def test_the_reference_has_exactly_the_codes_that_explain_gives():
    calls = (node for _, node in nodes("sched/client/explain") if isinstance(node, ast.Call))
    given = {text for call in calls if getattr(call.func, "id", None) == "Reason" for text in texts(call.args[0])}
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
    assert stored_words.WORKS_ON == "its handler works on after its timeout or cancel"
    assert stored_words.AMBIGUOUS == "is in more than one app"
    assert stored_words.KNOWN_TO_CELERY == (
        "Celery has discarded the task, because it was revoked or has expired",
        "the task has raised the expected error",
        "the task has expired",
    )


@pytest.mark.parametrize("reworded", [False, True])
def test_other_words_change_neither_the_order_nor_the_remedies(monkeypatch, reworded):
    app = App("pay")
    transfer = app.handler(name="transfer", limit=Limit("bank", running=1))(lambda: None)
    mail = app.handler(name="mail", limit=Limit("mail", key="to", each=Each(rate="1/h")))(lambda to: None)

    @app.handler
    def dies() -> None:
        raise NoRetry("no")

    if reworded:
        cause = gauge.Gauge.cause
        monkeypatch.setattr(gauge.Gauge, "cause", lambda *args: cause(*args)._replace(why="other words"))
        monkeypatch.setattr(reasons.Command, "__new__", lambda kind, text: str.__new__(kind, f"please run {text}"))
    with Sandbox(app) as box:
        box.client.run(box.client.store.limits(PauseLimit("bank", None, "ops")))
        paused, *_, slow = (box.client.submit(call) for call in (transfer.call(), mail.call("a"), mail.call("a")))
        _, behind = (box.client.submit(dies.call(), order_key="k") for _ in range(2))
        box.run_due()
        first, second, third = (box.client.explain(job)[0] for job in (paused, slow, behind))
    assert first.remedy.endswith("rota limits resume bank")
    assert second.remedy == "rota limits set mail --key=a --rate N/s"
    assert (third.code, "A redrive keeps its place" in third.text) == ("order_blocked", True)
