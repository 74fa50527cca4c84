"""The model, the stores and the client know only hosted tasks. What is special about Celery belongs in its adapter."""

from pathlib import Path

ROOT = Path(__file__).parents[3]
ROOMS = ("sched/facade/contrib/celery/", "sched/facade/contrib/celery_envelope.py", "workers/hosted/")
OTHERS = {
    "cli/commands/apply.py": "the help of the command that takes over beat",
    "cli/commands/celery_beat.py": "a command for Celery's users",
    "cli/commands/dev.py": "the help of an option",
    "cli/commands/doctor/__init__.py": "a command that checks a Celery app",
    "cli/commands/run.py": "says where the scheduler of a Celery app runs",
    "cli/commands/scheduler_worker.py": "the help of options",
    "cli/common.py": "the name of a command",
    "sched/base/adapters.py": "the table of adapters",
    "sched/base/extras.py": "the name of an extra",
    "sched/base/replacements.py": "the table of replaced functions",
    "sched/base/urls.py": "Celery's spellings of a broker's URL",
    "sched/store/sql/migrations/versions/0008_mailboxes.py": "a released migration",
}


def test_only_the_listed_files_name_celery_outside_its_adapter_and_its_bridge():
    paths = (path for folder in ("sched", "workers", "cli") for path in (ROOT / folder).rglob("*.py"))
    found = {path.relative_to(ROOT).as_posix() for path in paths if "celery" in path.read_text().lower()}
    assert {path for path in found if not path.startswith(ROOMS)} == {*OTHERS}
