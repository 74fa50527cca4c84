"""Workers store the schedules of their apps, while other versions come and go."""

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from rota import App, Call, Client, cron, every
from rota.sched.node.stats import Stats
from rota.sched.store import open_store
from rota.sched.store.sql.store import SqlStore
from rota.sched.store.values import NewNode
from rota.workers.hosted.reports import is_of_host
from rota.workers.keep_schedules import ScheduleKeeper

from tests import roles


def version(name="shop", **schedules):
    app = App(name)
    for each, when in schedules.items():
        app.schedule(each, Call("bill", {}, name), every(when) if isinstance(when, str) else when)
    return app


class Deployment:
    """Workers of which only the keeper of the schedules runs."""

    def __init__(self, client):
        self.client, self.store, self.live = client, client.store, []

    async def run(self, txn):
        return self.client.run(txn)

    async def start(self, *apps):
        stats, node = Stats(), self.client.run(self.store.join(NewNode("worker", "host", 1, "99.0", 600.0)))
        worker = SimpleNamespace(id=node, stats=stats, keeper=ScheduleKeeper(self.store, self, apps, stats, is_of_host))
        self.client.run(self.store.beat(node, stats.to_json(), None))
        self.live.append(worker)
        await worker.keeper.check(node)
        return worker

    def stop(self, worker):
        self.live.remove(worker)
        self.client.run(self.store.leave(worker.id))

    async def stored(self):
        """Lets each worker check and send a heartbeat. Returns the hours between the ticks of each schedule."""
        for each in self.live:
            await each.keeper.check(each.id)
            self.client.run(self.store.beat(each.id, each.stats.to_json(), None))
        return {row["name"]: row["schedule"]["every"] / 3600 for row in self.client.schedules()}

    def problem(self):
        status = self.client.status()
        return status.causes["schedules_not_stored"] if "schedules_not_stored" in status.degraded else None


@pytest.fixture(params=["postgres", "sqlite"])
def deployment(request, tmp_path):
    if request.param == "sqlite":
        SqlStore(url := f"sqlite:///{tmp_path}/jobs.db").migrate()
    else:
        url = roles.as_role("worker", request.getfixturevalue("store_url"))
    with Client(open_store(url), "ann") as client:
        yield Deployment(client)


OLD, NEW = version(changed="1h", dropped="1h"), version(changed="2h", added="1h")


@pytest.mark.parametrize("rolls_back", [False, True])
async def test_the_version_that_remains_wins_and_only_adds_until_then(deployment, rolls_back):
    old, new = await deployment.start(OLD), await deployment.start(NEW)
    assert await deployment.stored() == {"changed": 1, "dropped": 1, "added": 1}
    deployment.stop(new if rolls_back else old)
    assert await deployment.stored() == ({"changed": 1, "dropped": 1} if rolls_back else {"changed": 2, "added": 1})


async def test_a_worker_notices_an_old_one_that_came_and_went_between_two_checks(deployment):
    await deployment.start(NEW)
    deployment.stop(await deployment.start(OLD))
    assert await deployment.stored() == {"changed": 2, "added": 1}


async def test_a_worker_that_is_no_longer_live_changes_nothing(deployment):
    deployment.stop(old := await deployment.start(OLD))
    await deployment.start(NEW)
    await old.keeper.check(old.id)
    assert sorted(row["name"] for row in deployment.client.schedules()) == ["added", "changed"]


async def test_replicas_that_differ_in_a_start_still_deploy_and_the_status_names_it(deployment, monkeypatch):
    old, now = await deployment.start(version(poll="1h", changed="1h")), datetime.now(UTC)
    for n in range(2):
        await deployment.start(version(poll=every("3h", start=now + timedelta(seconds=n)), changed="2h"))
    deployment.stop(old)
    assert await deployment.stored() == {"poll": 3, "changed": 2}
    assert (deployment.client.get("poll").job["version"], deployment.problem()) == (2, None)
    monkeypatch.setattr("rota.workers.keep_schedules.LASTING_SECONDS", 0)
    await deployment.stored()
    assert deployment.problem().endswith("the workers of app shop disagree about poll")
    deployment.stop(deployment.live[0])
    await deployment.stored()
    assert deployment.problem() is None


async def test_a_change_by_hand_warns_and_lasts_until_a_worker_of_that_app_comes(deployment):
    await deployment.start(OLD)
    for dry_run in (True, False):
        with pytest.warns(UserWarning, match="app shop declares schedule changed, so the next deploy .* this change"):
            deployment.client.update("changed", every="5h", dry_run=dry_run)
        with pytest.warns(UserWarning, match="undoes this cancel"):
            deployment.client.cancel("dropped", dry_run=dry_run)
    await deployment.start(version("other"))
    assert await deployment.stored() == {"changed": 5}
    await deployment.start(OLD)
    assert await deployment.stored() == {"changed": 1, "dropped": 1}


@pytest.mark.filterwarnings("error")
async def test_the_warning_comes_before_the_change_and_only_for_what_a_deploy_undoes(deployment):
    client = deployment.client
    client.apply(OLD)
    with pytest.raises(UserWarning, match="next deploy"):
        client.cancel("changed")
    client.update("changed", run_now=True)
    client.pause("dropped")
    client.submit(Call("bill", {}, "shop"), every("1h"), name="own")
    client.cancel("own")
    assert [each.what for each in client.apply(NEW)] == ["changed", "added", "removed"]


async def test_the_removal_of_the_last_schedule_logs_a_warning_and_spares_other_apps(deployment, caplog):
    deployment.stop(await deployment.start(version(offers="1h"), version("other", theirs="1h")))
    await deployment.start(version())
    assert await deployment.stored() == {"theirs": 1}
    (warning,) = (each.message for each in caplog.records if each.levelname == "WARNING")
    assert "app shop declares no schedule, so this worker has removed offers" in warning


async def test_a_name_that_is_taken_blocks_no_other_schedule_and_is_stored_once_it_is_free(deployment):
    other = await deployment.start(version("other", moved="1h"))
    await deployment.start(version(moved="2h", own="1h"))
    assert await deployment.stored() == {"moved": 1, "own": 1}
    assert "app shop cannot store schedule moved: schedule 'moved' comes from app other" in deployment.problem()
    deployment.stop(other)
    await deployment.start(version("other"))
    assert (await deployment.stored(), deployment.problem()) == ({"moved": 2, "own": 1}, None)


async def test_a_worker_neither_adds_nor_changes_nor_removes_the_entries_of_beat(deployment):
    def with_beat(**entries):
        app = version(own="1h")
        for name, interval in entries.items():
            app.schedule(name, Call("task", {"_celery": {}}, "shop"), every(interval))
            app.schedules[name].of_host = True
        return app

    deployment.client.apply(with_beat(changed="1h", deleted="1h"))
    await deployment.start(with_beat(changed="2h", added="1h"))
    assert await deployment.stored() == {"own": 1, "changed": 1, "deleted": 1}


def with_calendar(*closed):
    app = version(payroll=cron("0 17 L * *", calendar="firm", roll="previous"))
    app.calendar("firm", closed=closed)
    return app


async def test_the_calendar_of_the_version_that_remains_wins(deployment):
    client, apps = deployment.client, (with_calendar(), with_calendar("2030-01-31"))
    before, after = (app.calendars["firm"] for app in apps)
    old, new = [await deployment.start(app) for app in apps]
    assert (client.calendar("firm"), len([*client.schedules()])) == (before, 1)
    deployment.stop(old)
    await new.keeper.check(new.id)
    assert client.calendar("firm") == after
    await deployment.start(apps[0])  # a worker of the old version restarts
    assert client.calendar("firm") == after
    with pytest.warns(UserWarning, match="app shop declares calendar firm"):
        client.set_calendar("firm", closed=["2030-02-28"])
    await deployment.start(apps[1])
    assert client.calendar("firm") == after
