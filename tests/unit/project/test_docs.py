"""The documentation agrees with the code: its states, problems and alerts. Its links resolve."""

import re
from pathlib import Path

import pytest
from rota.sched.model.states import TRANSITIONS
from rota.sched.store.status import DEGRADED

ROOT = Path(__file__).resolve().parents[3]
MOVES = [(source, target, event) for event, (sources, target) in TRANSITIONS.items() for source in sources]
PROTOCOL = ROOT / "docs" / "explanation" / "protocol.md"
PAGES = sorted([*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md"), *(ROOT / "tests").rglob("*.md")])


@pytest.mark.tier("rest")
@pytest.mark.parametrize("page", PAGES, ids=lambda p: p.name)
def test_links_between_pages_resolve(page):
    for target, anchor in re.findall(r"\]\((?!https?:)([^)#]*)#?([^)]*)\)", page.read_text(encoding="utf-8")):
        path = page.parent / target if target else page
        assert path.exists(), target
        assert not anchor or anchor in anchors(path), f"{target}#{anchor}"


def anchors(page: Path) -> set[str]:
    """The anchors that Markdown renderers give to the headings of a page."""
    headings = re.findall(r"^#+ (.+)$", page.read_text(encoding="utf-8"), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_the_diagram_in_the_protocol_page_shows_exactly_the_transitions():
    text = PROTOCOL.read_text(encoding="utf-8")
    drawn = re.findall(r"^    (\w+) --> (\w+): (.+)$", text, re.MULTILINE)
    events = {(source, target, event) for source, target, found in drawn for event in found.split(", ")}
    assert events == {(source, target.removeprefix("history:"), event) for source, target, event in MOVES}


def test_the_status_page_explains_every_problem():
    text = (ROOT / "docs" / "reference" / "status.md").read_text(encoding="utf-8")
    problems = text.split("## Problems")[1].split("\n## ")[0]
    assert set(re.findall(r"^\| `(\w+)` \|", problems, re.MULTILINE)) == DEGRADED.keys()


def test_every_alert_leads_to_its_section():
    text = (ROOT / "deploy" / "monitoring" / "alerts.yml").read_text(encoding="utf-8")
    alerts, books = (re.findall(rf"{name}: (.+)$", text, re.MULTILINE) for name in ("alert", "runbook_url"))
    assert books == [f"docs/guides/alerts.md#{alert.lower()}" for alert in alerts]
    assert {alert.lower() for alert in alerts} <= anchors(ROOT / "docs" / "guides" / "alerts.md")
