"""The filters, the lists and `explain` agree about what a job waits for."""

from datetime import UTC, datetime, timedelta

import pytest
from rota import Context, Limit, NoRetry, after, every
from rota.cli.render.rows import next_run
from rota.sched.base.ids import short

from tests.store.monitoring.test_filters_in_interfaces import COMMANDS, pages, rota, top
from tests.store.monitoring.test_screens import page, text
from tests.store.steps.test_steps_interfaces import said, shop
from tests.store.stores import POSTGRES, on

pytestmark = on(POSTGRES, "sqlite")

__all__ = ["said", "shop"]


@pytest.mark.parametrize("timeout", [None, "30d"])
@pytest.mark.parametrize("recent", [False, True])
def test_a_period_selects_a_sleeping_run_by_its_latest_begin(shop, timeout, recent):
    def approval(ctx: Context):
        ctx.wait_for("go", timeout=timeout)

    shop.submit(approval)
    assert shop.run() == ["sleep"]
    shop.cluster.testbed.pass_time(60)
    now = datetime.fromisoformat(shop.client.status().now)
    assert [len([*shop.client.runs(recent=recent, **{side: now})]) for side in ("since", "until")] == [0, 1]
    assert (shop.client.cancel(since=now).runs, shop.client.cancel(until=now).runs) == (0, 1)


def test_a_refused_redrive_names_the_state_that_the_lists_show(shop):
    def approval(ctx: Context):
        ctx.wait_for("go")

    job = shop.submit(approval)
    assert shop.run() == ["sleep"]
    (run,) = shop.client.runs()
    (why,) = shop.client.redrive(f"{job.id}@{run['scheduled_for']}").left.values()
    assert "it is not dead but sleeping" in why


def line_behind_a_run(shop, behind):
    """The ids of a line whose first job is a waiting run."""
    first = shop.submit(lambda: None, handler={"name": "apply"}, order_key="k")
    shop.cluster.testbed.wake()
    shop.cluster.claim(shop.scheduler)
    return [first.id, *(shop.submit(lambda: None, handler={"name": f"n{n}"}, order_key="k").id for n in range(behind))]


def test_a_cancel_of_waiting_runs_leaves_the_jobs_in_line_and_says_so(shop, capsys, caplog):
    _, second = line_behind_a_run(shop, 1)
    COMMANDS.main(["cancel", "--state", "waiting", "--queue", "shop", "--dry-run"], standalone_mode=False)
    assert "".join(capsys.readouterr()).count("the next one starts") == 1
    assert rota("cancel", "--state", "waiting", "--dry-run")[-1]["left_in_line"] is True
    assert not shop.client.cancel(state="waiting", handler="apply", dry_run=True).left_in_line
    assert not shop.client.cancel(state="waiting", error="no").left_in_line
    assert "the next one starts" not in caplog.text
    done = shop.client.cancel(state="waiting")
    assert (done.runs, done.left_in_line, caplog.text.count("the next one starts")) == (1, True, 1)
    assert [row["id"] for row in shop.client.jobs()] == [second]


def test_a_cancel_of_the_waiting_jobs_of_an_order_key_takes_them_all_and_starts_none(shop, monkeypatch):
    line = line_behind_a_run(shop, 3)
    other = shop.submit(lambda: None, handler={"name": "other"}, order_key="other")
    order = spy_on_cancels(shop, monkeypatch)
    done = shop.client.cancel(order_key="k", state="waiting")
    assert (sorted(order[:-1]), order[-1].partition("@")[0]) == (sorted(line[1:]), line[0])
    assert (len(done.targets), done.left_in_line) == (4, False)
    assert ([row["id"] for row in shop.client.jobs()], [*shop.client.runs()]) == ([other.id], [])


def test_a_cancel_of_the_waiting_jobs_of_an_order_key_spares_those_that_the_list_omits(shop):
    first, waiting, paused = (
        shop.submit(lambda: None, after("1h"), handler={"name": f"m{n}"}, order_key="k").id for n in range(3)
    )
    assert shop.run() == []
    shop.client.pause(paused)
    assert [row["id"] for row in shop.client.jobs(order_key="k", state="waiting")] == [waiting]
    assert shop.client.cancel(order_key="k", state="waiting").targets == (waiting,)
    assert {row["id"] for row in shop.client.jobs()} == {first, paused}


def test_a_cancel_of_a_parent_names_the_children_that_it_cancels(shop, said):
    child = shop.app.handler(name="charge", queue="elsewhere")(lambda: None)

    def order(ctx: Context):
        ctx.call("charge", child.call())

    parent = shop.submit(order)
    assert shop.run() == ["sleep"]
    (member,) = shop.client.members(parent.id)
    assert f"1 child cancelled: {member.job_id}" in said("cancel", parent.id)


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
    shop.cluster.testbed.wake()
    shop.cluster.claim(shop.scheduler)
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
    assert ([each.partition("@")[0] for each in done.targets], len(done.children)) == ([job.id], 1)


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
    assert "waits for its turn" in text(page(shop.user_store.url, "/runs"))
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
    order, change, end_idle = [], shop.client.store.change, shop.client.store.end_idle

    def noting(target, how):
        order.extend({target} - {*order})
        return change(target, how)

    def noting_idle(targets, why):
        order.extend("@".join(filter(None, target)) for target in targets)
        return end_idle(targets, why)

    monkeypatch.setattr(shop.client.store, "change", noting)
    monkeypatch.setattr(shop.client.store, "end_idle", noting_idle)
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


def test_a_paced_redrive_waits_for_a_time(shop):
    def fails():
        raise NoRetry("no")

    for n in range(2):
        shop.submit(fails, handler={"name": f"fails{n}"})
    assert shop.run() == ["dead", "dead"]
    shop.client.redrive(queue="shop", per_second=0.001)
    assert max(rota("runs"), key=lambda run: run["ready_at"])["waits_for"] == "time"


def test_a_paced_backfill_waits_for_a_time(shop):
    job, now = shop.submit(lambda: None, every("1h"), handler={"name": "hourly"}), datetime.now(UTC)
    shop.client.backfill(job, now - timedelta(hours=4), now, unknown=True, per_second=0.001)
    assert max(rota("runs"), key=lambda run: run["ready_at"])["waits_for"] == "time"


def test_a_paused_job_that_was_claimed_waits_for_what_its_run_waits_for(shop):
    def waits(ctx: Context):
        ctx.wait_for("go")

    job = shop.submit(waits)
    assert shop.run() == ["sleep"]
    for each in (job, shop.submit(lambda: None, after("1h"), handler={"name": "later"})):
        shop.client.pause(each)
    assert [row["waits_for"] for row in rota("jobs", "--state", "paused")] == ["signal", "time"]


def test_a_paused_schedule_does_not_wait_for_a_run_that_has_ended(shop):
    def waits(ctx: Context):
        ctx.wait_for("go")

    job = shop.submit(waits, every("1h", overlap="wait"))
    assert (shop.run(3601), shop.run(3600), rota("jobs")[0]["waits_for"]) == (["sleep"], [], "limit")
    shop.client.pause(job)
    shop.client.cancel(f"{job.id}@{next(iter(shop.client.runs()))['scheduled_for']}")
    assert (rota("jobs")[0]["waits_for"], "overlap" in [each.code for each in shop.client.explain(job)]) == (
        "time",
        False,
    )


def redriven_in_line(shop):
    """The ids of a delayed job, and of a redriven one behind it."""

    def fails():
        raise NoRetry("no")

    job = shop.submit(fails, order_key="k", release_on_dead=True)
    assert shop.run() == ["dead"]
    first = shop.submit(lambda: None, after("1h"), handler={"name": "later"}, order_key="k")
    shop.client.redrive(job)
    return first.id, job.id


def held_without_a_key(shop, said):
    """The id of a job that the pause of a limit's empty key holds."""
    job = shop.submit(lambda k="": None, handler={"name": "gated", "limit": Limit("gate", running=5, key="k")})
    said("limits", "pause", "gate", "--key", "")
    assert (shop.run(), shop.client.get(job).state) == ([], "held")
    return job.id


def test_each_screen_shows_the_empty_key_of_a_limit(shop, said):
    job = held_without_a_key(shop, said)
    assert "k '': paused" in shop.client.explain(job)[0].text
    assert said("limits", "list").splitlines()[-1].split()[:2] == ["gate", "''"]
    for screen in (said("status"), *pages(shop.user_store.url, "/queues")):
        assert "paused limit keys (1): ''" in screen
    assert rota("limits", "list")[0]["paused_keys"][0]["key"] == ""


def test_the_timeline_of_a_held_run_claims_no_message(shop, said):
    (shown,) = pages(shop.user_store.url, f"/job?id={held_without_a_key(shop, said)}")
    assert ("a scheduler took it" in shown, "published" in shown) == (True, False)


def test_each_list_of_runs_names_the_limit_that_holds_a_run(shop, said):
    held_without_a_key(shop, said)
    for shown in (said("runs"), str(top(shop.client, {}, "3")), page(shop.user_store.url, "/runs")):
        assert "limit gate: " in shown
    assert not {"waits", "label"} & rota("runs")[0].keys()


def test_the_console_offers_no_edit_of_a_redriven_job(shop):
    _, job = redriven_in_line(shop)
    shop.client.pause(job)
    shown, form = pages(shop.user_store.url, f"/job?id={job}", f"/do?do=update&id={job}")
    assert ("do=resume" in shown, "do=update" in shown) == (True, False)
    assert "was sent to a worker" in form


def test_the_consoles_list_of_a_line_has_its_redriven_jobs(shop):
    first, job = redriven_in_line(shop)
    queries = ("", "&state=waiting", "&state=paused", "&handler=later")
    shown = pages(shop.user_store.url, *(f"/runs?list=upcoming&order_key=k{each}" for each in queries))
    assert [f"/job?id={job}" in each for each in shown] == [True, True, False, False]
    assert (first in shown[0], "No job matches" in shown[1]) == (True, False)


@pytest.mark.parametrize("behind", [0, 1])
def test_a_confirmation_names_a_redriven_job_that_is_next_in_line(shop, behind):
    first, job = redriven_in_line(shop)
    for _ in range(behind):
        shop.submit(lambda: None, handler={"name": "last"}, order_key="k")
    assert f"once this job has ended: fails {short(job)}" in text(
        page(shop.user_store.url, "/do", f"do=cancel&id={first}")
    )


def test_show_begins_with_the_wait_for_a_turn(shop, said):
    first, redriven = redriven_in_line(shop)
    last, paused = (shop.submit(lambda: None, handler={"name": f"m{n}"}, order_key="k").id for n in range(2))
    shop.client.pause(paused)
    assert shop.run() == []
    states = [said("show", job).splitlines()[0].partition(": ")[2] for job in (first, redriven, last, paused)]
    assert states == ["scheduled", "waiting for its turn", "waiting for its turn", "paused"]
    assert rota("show", last)[0]["state"] == shop.client.get(last).state == "scheduled"


@pytest.mark.parametrize("of_queue", [False, True])
def test_a_paused_job_names_its_time_unless_it_is_due(shop, said, of_queue):
    whens = (after(0), after("1h"), every("1000d"))
    jobs = [shop.submit(lambda: None, when, handler={"name": f"m{n}"}).id for n, when in enumerate(whens)]
    times = [shop.client.get(job).job["next_run_at"][:19].replace("T", " ") for job in jobs]
    said("pause", *(["--queue", "shop"] if of_queue else jobs))
    due, *later = map(shop.client.explain, jobs)
    assert "not_due" not in [each.code for each in due]
    for reasons, at in zip(later, times[1:], strict=True):
        assert ([each.code for each in reasons], at in reasons[-1].text) == (["paused", "not_due"], True)


def test_json_says_what_each_job_and_live_run_waits_for(shop, said):
    first, redriven = redriven_in_line(shop)
    held = held_without_a_key(shop, said)
    behind = shop.submit(lambda: None, handler={"name": "behind"}, order_key="k").id
    final = shop.submit(lambda: None, handler={"name": "final"}, needs=[first]).id
    expected = {first: "time", redriven: "turn", held: "limit", behind: "turn", final: "jobs"}
    views = [rota("show", job)[0] for job in expected]
    for rows in ([*rota("jobs"), *rota("runs")], [view["job"] or view["runs"][0] for view in views]):
        assert {row.get("id") or row["job_id"]: row["waits_for"] for row in rows} == expected


def test_a_run_that_only_a_pause_holds_waits_for_no_limit(shop):
    job = shop.submit(lambda ctx: ctx.wait_for("go"), handler={"name": "waits"}).id
    assert shop.run() == ["sleep"]
    shop.client.pause(job)
    shop.client.signal(job, "go")
    assert shop.run(1) == []
    assert [(row["state"], row["waits_for"]) for row in rota("runs")] == [("held", "pause")]


@pytest.mark.parametrize("dry_run", [False, True])
@pytest.mark.parametrize("why", ["needs", "paused"])
def test_a_cancel_of_the_waiting_jobs_of_an_order_key_warns_of_those_that_stay(shop, caplog, why, dry_run):
    far = shop.submit(lambda: None, after("1h"), handler={"name": "far"})
    line_behind_a_run(shop, 2)
    assert not shop.client.cancel(order_key="k", state="waiting", dry_run=True).left_in_line
    assert not shop.client.cancel(order_key="k", state="waiting", limit=1).left_in_line
    stays = shop.submit(lambda: None, handler={"name": "stays"}, order_key="k", needs=[far] if why == "needs" else None)
    if why == "paused":
        shop.client.pause(stays)
    done = shop.client.cancel(order_key="k", state="waiting", dry_run=dry_run)
    assert (len(done.targets), done.left_in_line, caplog.text.count("stay in the line")) == (2, True, 1)


def test_a_cancel_that_selects_no_run_does_not_say_that_the_next_job_starts(shop, caplog):
    line_behind_a_run(shop, 1)
    done = shop.client.cancel(state="waiting", handler="n0")
    assert (done.targets, done.left_in_line, "the next one starts" in caplog.text) == ((), True, False)
    assert "give their order key" in caplog.text


def parent_of_a_child(shop):
    """The id of a sleeping parent, and the name of its run."""
    child = shop.app.handler(name="charge", queue="elsewhere")(lambda: None)
    parent = shop.submit(lambda ctx: ctx.call("charge", child.call()), handler={"name": "order"}).id
    assert shop.run() == ["sleep"]
    return parent, f"{parent}@{shop.client.get(parent).runs[0]['scheduled_for']}"


def test_a_cancel_of_a_parents_run_cancels_its_children(shop, said):
    assert "1 child cancelled" in said("cancel", parent_of_a_child(shop)[1])


@pytest.mark.parametrize("times", [1, 2])
def test_a_cancel_with_members_says_that_it_takes_no_run(shop, capsys, times):
    parent, run = parent_of_a_child(shop)
    assert COMMANDS.main(["cancel", *[run] * times, "--members"], standalone_mode=False) == 1
    assert capsys.readouterr().err.count("--members take a job and not a run") == times
    assert shop.client.get(parent).state == "sleeping"


def test_a_confirmation_does_not_promise_the_turn_to_a_job_that_may_end_too(shop):
    first = shop.submit(lambda: None, after("1h"), handler={"name": "first"}, order_key="k")
    shop.submit(lambda: None, handler={"name": "second"}, order_key="k", needs=[first])
    assert "unless it ends too" in text(page(shop.user_store.url, "/do", f"do=cancel&id={first.id}"))
