"""Apps whose handlers are in many modules."""

import subprocess
import sys

import pytest
from rota import UsageError
from rota.sched.apps.load_app import load_app
from rota.sched.base.ids import NAME, name_of_path

HANDLER = "from big.app import app\n@app.handler\ndef clean(): ...\n"
BOMB = "raise SystemExit('must not be imported')"


@pytest.fixture
def project(tmp_path, monkeypatch):
    def write(discover, files, options="qualified=True"):
        app = f"from rota import App\napp = App('big', {options})\napp.discover({discover})\n"
        for path, text in {"__init__.py": "", "app.py": app, **files}.items():
            (tmp_path / "big" / path).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / "big" / path).write_text(text)

    monkeypatch.syspath_prepend(tmp_path)
    yield write
    for name in [name for name in sys.modules if name.split(".")[0] == "big"]:
        del sys.modules[name]


def test_an_app_finds_all_handlers_but_no_tests_or_scripts(project):
    skipped = ("__main__.py", "conftest.py", "test_a.py", "tests/a.py", "a/migrations/m.py", "no-name/x.py")
    project(
        "'big'",
        {"a/__init__.py": "", "a/jobs.py": HANDLER, "no_init/deep/jobs.py": HANDLER} | dict.fromkeys(skipped, BOMB),
    )
    assert sorted(load_app("big.app:app").handlers) == ["big-a-jobs-clean", "big-no_init-deep-jobs-clean"]


def test_modules_of_handlers_can_import_each_other_whichever_comes_first(project):
    project(
        "'big', modules=['jobs']",
        {"a/jobs.py": HANDLER, "b/jobs/x.py": f"from big.a.jobs import clean\n{HANDLER}", "views.py": BOMB},
    )
    assert __import__("big.a.jobs", fromlist=["clean"]).clean.name == "big-a-jobs-clean"
    assert sorted(load_app("big.app:app").handlers) == ["big-a-jobs-clean", "big-b-jobs-x-clean"]


@pytest.mark.parametrize(
    ("discover", "files", "message"),
    [
        ("'bog.jobs'", {}, "no package 'bog.jobs'"),
        ("'big', modules='task'", {"tasks.py": HANDLER}, "no module named task"),
        ("'big'", {"jobs.py": "\nimport missing"}, r"ModuleNotFoundError.*jobs\.py, line 2"),
        ("'big'", {"a.py": HANDLER, "b.py": HANDLER}, r"App\(qualified=True\). The other one is in module big\.a"),
    ],
    ids=["package", "module", "import", "twice"],
)
def test_what_cannot_be_found_or_imported_is_an_error(project, discover, files, message):
    project(discover, files, options="")
    with pytest.raises(UsageError, match=message):
        load_app("big.app:app")


@pytest.mark.tier("rest")
@pytest.mark.parametrize(("how", "name"), [(["-m", "big.jobs"], "big-jobs-clean"), (["script.py"], "script-clean")])
def test_a_script_gives_its_handlers_the_names_that_a_worker_does(project, tmp_path, how, name):
    project("'big'", dict.fromkeys(["jobs.py", "../script.py"], f"{HANDLER}print(clean.name)"))
    assert subprocess.check_output([sys.executable, *how], cwd=tmp_path, text=True) == f"{name}\n"


def test_long_and_foreign_paths_get_distinct_names():
    names = {name_of_path(path) for path in ("a" * 200 + ".x", "b" + "a" * 200 + ".x", "shop.żółw", "shop.żołw")}
    assert len(names) == 4
    assert all(map(NAME.fullmatch, names))
