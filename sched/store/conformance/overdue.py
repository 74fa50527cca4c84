"""Schedules that have to succeed within a time."""

from typing import Any

from rota.sched.model.attempts import End
from rota.sched.model.edits import Pause, Trigger, Update
from rota.sched.model.retry_and_policy import policy
from rota.sched.timing.schedule import every
lazy from rota.sched.model.job import NewJob
lazy from rota.sched.store.conformance.testbed import Cluster

ME = "me@here"
HOUR, DAY = 3600.0, 86_400.0


class _Watch:
    """A daily schedule that has to succeed every 26 hours. Schedulers check it once a minute."""

    def __init__(self, cluster: Cluster, **fields: Any) -> None:
        self.cluster = cluster
        self.job: NewJob = cluster.job(
            **{"when": every("1d"), "name": "nightly", "policy": policy(expect="26h"), **fields}
        )
        cluster.submit(self.job)
        self.scheduler = cluster.join()
        self.check()

    def check(self) -> list[str]:
        """Runs the next round of maintenance, and returns what it says about schedules."""
        self.cluster.testbed.pass_time(60)
        return [line for line in self.cluster.run_housekeeping() if line.startswith("schedule")]

    def after(self, seconds: float) -> list[str]:
        self.cluster.testbed.pass_time(seconds)
        return self.check()

    def run(self, kind: Any = "succeeded") -> None:
        """Starts a run by hand, which ends like this."""
        self.cluster.change(self.job.id, Trigger(ME))
        worker = self.cluster.join("worker")
        mine = [each for each in self.cluster.claim(self.scheduler) if each.job_id == self.job.id]
        begun = self.cluster.begin(worker, *mine)
        self.cluster.run(self.cluster.store.settle([End(each.key, each.fence, kind) for each in begun]))

    def events(self) -> list[tuple[str | None, str | None]]:
        """The name and reason of each event that says that a schedule is overdue."""
        waiting = self.cluster.run(self.cluster.store.next_events(self.scheduler))
        return [(event.name, event.reason) for event in waiting if event.type == "job.overdue"]

    def listed(self) -> list[str]:
        """The overdue schedules in the status. Lists of jobs say the same."""
        names = [row["name"] for row in self.cluster.run(self.cluster.store.status()).overdue]
        assert names == [row["name"] for row in self.cluster.find("schedule") if row["overdue"]]
        return names


def test_a_schedule_without_a_success_is_overdue_until_a_run_succeeds(cluster: Cluster) -> None:
    watch = _Watch(cluster)
    assert watch.after(25 * HOUR) == []
    assert watch.listed() == []
    watch.run("dead")
    (line,) = watch.after(HOUR)
    assert line.startswith("schedule nightly is overdue: no run has succeeded since ")
    assert line.endswith(" UTC, but one is expected every 26h")
    assert (watch.listed(), watch.check()) == (["nightly"], []), "it becomes overdue once"
    ((name, reason),) = watch.events()
    assert (name, line) == ("nightly", f"schedule nightly is overdue: {reason}")
    overdue = cluster.future(watch.job.id)["overdue"]
    (row,) = cluster.run(cluster.store.status()).overdue
    assert row == {"job_id": watch.job.id, "name": "nightly", "paused": False, **overdue}
    watch.run()
    assert watch.check() == ["schedule nightly is no longer overdue"]
    assert (watch.listed(), cluster.future(watch.job.id)["overdue"]) == ([], None)
    assert watch.after(25 * HOUR) == []
    assert len(watch.after(HOUR)) == 1


def test_a_success_is_remembered_for_longer_than_history(cluster: Cluster) -> None:
    watch = _Watch(cluster, policy=policy(expect="30d"))
    watch.run()
    watch.check()
    cluster.testbed.pass_time(20 * DAY)
    cluster.run_housekeeping(DAY)
    assert "succeeded" not in cluster.outcomes(watch.job.id)
    assert watch.after(9 * DAY) == []
    assert len(watch.after(DAY)) == 1


def test_a_paused_schedule_is_overdue_but_a_cancelled_one_is_not(cluster: Cluster) -> None:
    watch = _Watch(cluster)
    cluster.change(watch.job.id, Pause(ME, "the books are closed"))
    assert len(watch.after(27 * HOUR)) == 1
    assert [row["paused"] for row in cluster.run(cluster.store.status()).overdue] == [True]
    cluster.cancel(watch.job.id)
    assert watch.listed() == []
    assert watch.check() == []
    again = _Watch(cluster)
    assert again.listed() == [], "a new schedule of the same name starts afresh"


def test_a_new_or_changed_expect_counts_from_then(cluster: Cluster) -> None:
    watch = _Watch(cluster, policy=policy())
    watch.after(3 * DAY)

    def expect(value: str | None) -> list[str]:
        cluster.change(watch.job.id, Update(ME, parts={"expect": value}))
        return watch.check()

    assert expect("26h") == []
    assert watch.after(25 * HOUR) == []
    assert expect("2h") == []
    assert len(watch.after(2 * HOUR)) == 1
    assert expect("1h") == [], "it is still overdue"
    assert watch.listed() == ["nightly"]
    cluster.change(watch.job.id, Update(ME, parts={"expect": None}))
    assert watch.listed() == []
    assert watch.check() == []
    assert expect("1h") == []
    assert watch.listed() == []


def test_a_schedule_that_starts_later_is_not_overdue_before(cluster: Cluster) -> None:
    watch = _Watch(cluster, when=every("1d", start=cluster.now().replace(year=cluster.now().year + 1)))
    assert watch.after(30 * DAY) == []
