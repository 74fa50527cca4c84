"""The filters, the lists and `explain` agree about what a job waits for."""

from datetime import datetime

import pytest
from rota import Context, NoRetry, after, every
from rota.cli.render.rows import next_run

from tests.store.monitoring.test_filters_in_interfaces import COMMANDS
from tests.store.monitoring.test_screens import page, text
from tests.store.steps.test_steps_interfaces import said, shop
from tests.store.stores import POSTGRES, on

pytestmark = [pytest.mark.tier("core"), on(POSTGRES, "sqlite")]

__all__ = ["said", "shop"]


@pytest.mark.parametrize("timeout", [None, "30d"])
@pytest.mark.parametrize("recent", [False, True])
def test_a_period_selects_a_sleeping_run_by_its_latest_begin(shop, timeout, recent):
    def approval(ctx: Context):
        ctx.wait_for("go", timeout=timeout)

    shop.submit(approval)
    assert shop.run() == ["sleep"]
    shop.house.bed.pass_time(60)
    now = datetime.fromisoformat(shop.client.status().now)
    assert [len([*shop.client.runs(recent=recent, **{side: now})]) for side in ("since", "until")] == [0, 1]
    assert (shop.client.cancel(since=now).runs, shop.client.cancel(until=now).runs) == (0, 1)


def test_a_cancel_of_waiting_runs_leaves_the_jobs_in_line_and_says_so(shop, said):
    shop.submit(lambda: None, handler={"name": "apply"}, order_key="k")
    shop.house.bed.wake()
    shop.house.claim(shop.scheduler)
    second = shop.submit(lambda: None, handler={"name": "next"}, order_key="k")
    assert "by their ids" not in said("cancel", "--state", "waiting", "--order-key", "other")
    assert "the next one starts" in said("cancel", "--state", "waiting", "--order-key", "k")
    assert [row["id"] for row in shop.client.jobs()] == [second.id]


def test_a_cancel_with_members_may_also_name_a_member(shop, said):
    member = shop.submit(lambda: None, after("1h"), handler={"name": "member"}).id
    final = shop.submit(lambda: None, handler={"name": "final"}, needs=[member]).id
    assert f"{member}: cancelled as a member" in said("cancel", member, final, "--members")


@pytest.mark.parametrize("delay", [0, 3600])
@pytest.mark.parametrize("dry_run", [False, True])
def test_a_cancel_takes_the_first_job_of_a_line_last_so_that_no_other_starts(shop, delay, dry_run):
    def fails():
        raise NoRetry("no")

    redriven = shop.submit(fails, order_key="k", release_on_dead=True)
    assert shop.run() == ["dead"]
    first = shop.submit(lambda: None, after(delay), handler={"name": "first"}, order_key="k")
    shop.house.bed.wake()
    shop.house.claim(shop.scheduler)
    shop.client.redrive(redriven)
    done = shop.client.cancel(order_key="k", dry_run=dry_run)
    assert [each.partition("@")[0] for each in done.targets] == [redriven.id, first.id]


@pytest.mark.parametrize("way", [1, -1])
def test_a_cancel_of_named_jobs_or_of_members_also_takes_the_first_of_a_line_last(shop, said, way):
    line = [shop.submit(lambda: None, after("1h"), handler={"name": f"m{n}"}, order_key="k").id for n in range(3)]
    waiter = shop.submit(lambda: None, handler={"name": "waiter"}, needs=line[::way])
    assert shop.run() == []
    assert shop.client.cancel(waiter, members=True, dry_run=True).targets[-1] == line[0]
    assert [each.partition(":")[0] for each in said("cancel", *line).splitlines()][-1] == line[0]


def test_a_cancel_takes_a_sleeping_parent_before_its_child_so_that_it_undoes_nothing(shop):
    child = shop.app.handler(name="child")(lambda: None)

    def parent(ctx: Context):
        ctx.call("book", child.call())

    job = shop.submit(parent, order_key="k")
    assert shop.run() == ["sleep"]
    done = shop.client.cancel(everything=True, limit=1)
    assert ([each.partition("@")[0] for each in done.targets], done.more) == ([job.id], True)


def test_a_cancel_of_named_jobs_takes_waiters_first_and_a_dead_blocker_last(shop, said):
    def fails():
        raise NoRetry("no")

    dead = shop.submit(fails, order_key="k").id
    assert shop.run() == ["dead"]
    behind = shop.submit(lambda: None, handler={"name": "behind"}, order_key="k").id
    final = shop.submit(lambda: None, handler={"name": "final"}, needs=[behind], regardless=True).id
    assert [each.partition(":")[0] for each in said("cancel", dead, behind, final).splitlines()] == [
        final,
        behind,
        dead,
    ]


def test_a_cancel_takes_a_line_before_the_member_of_its_first_job(shop):
    fetch = shop.submit(lambda: None, after("1h"), handler={"name": "fetch"}, tenant="t")
    shop.submit(lambda: None, handler={"name": "report"}, needs=[fetch], order_key="k")
    behind = [shop.submit(lambda: None, handler={"name": f"x{n}"}, order_key="k", tenant="t").id for n in range(2)]
    *others, last = shop.client.cancel(tenant="t").targets
    assert (sorted(others), last) == (behind, fetch.id)


def test_a_schedule_that_waits_for_its_run_is_not_due(shop):
    def rests(ctx: Context):
        ctx.wait_for("go")

    shop.submit(rests, every("10s", overlap="wait"))
    assert [*shop.run(11), *shop.run(11), *shop.run(11)] == ["sleep"]
    assert shop.client.status().jobs["due"] == 0


def test_a_redriven_run_shows_that_it_waits_for_its_turn_and_names_its_pauses(shop, said, capsys):
    def fails():
        raise NoRetry("no")

    job = shop.submit(fails, order_key="k", release_on_dead=True)
    assert shop.run() == ["dead"]
    shop.submit(lambda: None, after("1h"), handler={"name": "later"}, order_key="k")
    shop.client.redrive(job)
    assert "waits for its turn" in said("runs")
    assert "waits for its turn" in text(page(shop.place.url, "/runs"))
    COMMANDS.main(["jobs", "--order-key", "k"], standalone_mode=False)
    assert "rota runs --order-key=k" in capsys.readouterr().err
    shop.client.pause(job)
    said("pause", "--queue", "shop")
    reasons = shop.client.explain(job)
    assert sorted(each.code for each in reasons) == ["order", "paused", "paused"]
    assert [next_run(row) for row in shop.client.jobs(state="paused", job=job.id)] == [""]


def test_a_job_in_a_line_names_its_own_time(shop):
    shop.submit(lambda: None, after("1h"), handler={"name": "first"}, order_key="k")
    soon, late = (shop.submit(lambda: None, after(n), handler={"name": f"in{n}"}, order_key="k") for n in (0, 9999))
    assert [[each.code for each in shop.client.explain(job)] for job in (soon, late)] == [
        ["order"],
        ["order", "not_due"],
    ]


def test_the_remedy_for_a_member_behind_a_paused_stranger_resumes_the_stranger(shop):
    stranger = shop.submit(lambda: None, handler={"name": "stranger"}, order_key="k")
    members = [shop.submit(lambda: None, handler={"name": f"m{n}"}, order_key=None if n else "k") for n in range(3)]
    waiter = shop.submit(lambda: None, handler={"name": "waiter"}, needs=members)
    for job in (stranger, *members[1:]):
        shop.client.pause(job)
    remedies = {each.code: each.remedy for each in shop.client.explain(waiter)}
    assert remedies["order"] == shop.client.explain(stranger)[0].remedy
    assert remedies["paused"].endswith("--members")


def spy_on_cancels(shop, monkeypatch):
    """Returns a list that gets the id of each job that a cancel is about to change, once."""
    order, change = [], shop.client.store.change

    def noting(target, how):
        order.extend({target} - {*order})
        return change(target, how)

    monkeypatch.setattr(shop.client.store, "change", noting)
    return order


@pytest.mark.parametrize("way", [1, -1])
@pytest.mark.parametrize("tie", ["lines", "needs", "behind the named job"])
def test_a_cancel_of_several_jobs_with_their_members_has_one_order(shop, said, monkeypatch, tie, way):
    def submit(name, when=None, **options):
        return shop.submit(lambda: None, when, handler={"name": name}, **options).id

    a1, b1 = submit("a1", after("1h"), order_key="j"), submit("b1", after("1h"), order_key="k")
    if tie == "lines":
        a2, b2 = submit("a2", order_key="k"), submit("b2", order_key="j")
    else:
        a2 = submit("a2", needs=[b1], regardless=True)
    a = submit("a", needs=[a1, a2], order_key="of a")
    if tie != "lines":
        b2 = submit("b2", needs=[a1], regardless=True) if tie == "needs" else submit("b2", order_key="of a")
    b = submit("b", needs=[b1, b2])
    order = spy_on_cancels(shop, monkeypatch)
    lines = said("cancel", *[a, b][::way], "--members").splitlines()
    for before, later in [(a, a2), (b, b2), (a2, b1), (b2, a if tie == "behind the named job" else a1)]:
        assert order.index(before) < order.index(later)
    assert sum(int(line.split()[1]) if "jobs cancelled" in line else 1 for line in lines) == 6
    assert [*shop.client.jobs()] == []


def test_a_cancel_of_members_takes_a_line_before_the_member_of_its_first_job(shop):
    fetch = shop.submit(lambda: None, after("1h"), handler={"name": "fetch"})
    shop.submit(lambda: None, handler={"name": "stranger"}, needs=[fetch], order_key="k")
    behind = shop.submit(lambda: None, handler={"name": "behind"}, order_key="k")
    waiter = shop.submit(lambda: None, handler={"name": "waiter"}, needs=[fetch, behind])
    assert shop.client.cancel(waiter, members=True).targets == (waiter.id, behind.id, fetch.id)


def test_a_cancel_of_several_jobs_with_their_members_reports_each_bad_argument(shop, said, capsys):
    member = shop.submit(lambda: None, after("1h"), handler={"name": "member"}).id
    final = shop.submit(lambda: None, handler={"name": "final"}, needs=[member]).id
    for more in (["--queue", "shop"], ["--all"], ["--limit", "1"], ["--no-backfilled"]):
        with pytest.raises(SystemExit, match="2"):
            said("cancel", member, final, "--members", *more)
    assert "2 jobs cancelled (dry run" in said("cancel", member, final, "--members", "--dry-run")
    assert len([*shop.client.jobs()]) == 2
    assert COMMANDS.main(["cancel", "nobody", final, "--members"], standalone_mode=False) == 1
    out, err = capsys.readouterr()
    assert ("nobody" in err, out) == (True, f"{final}: 2 jobs cancelled\n")
