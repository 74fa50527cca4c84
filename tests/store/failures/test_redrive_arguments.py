"""A redrive changes arguments by the rules of an update."""

from contextlib import closing

import pytest
from rota import Client, UsageError
from rota.cli.commands.redrive import _read_for, _selected
from rota.cli.options import new_values
from rota.sched.model.attempts import End
from rota.sched.model.job import Call

from tests.store.stores import on_every_store

pytestmark = pytest.mark.tier("core")


@on_every_store
def test_a_redrive_changes_one_argument_or_warns_of_those_that_it_drops(user_store, monkeypatch):
    cluster = user_store.cluster
    scheduler, worker = cluster.join(), cluster.join("worker")

    def die():
        runs = [run for each in cluster.claim(scheduler) for run in cluster.begins(worker, each).begun]
        cluster.run(cluster.store.settle([End(run.key, run.fence, "dead") for run in runs]))
        return sorted((run["args"] for run in client.dead()), key=str)

    with closing(Client(cluster.store, "ann")) as client:
        jobs = client.submit_many(Call("send", {"n": n, "to": "a"}, "mail") for n in (1, 2))
        die()
        client.redrive(everything=True, set_arg={"to": None})
        assert die() == [{"n": 1, "to": None}, {"n": 2, "to": None}]
        assert client.last_runs(jobs)[jobs[0].id][0]["lineage"][0]["args"] == {"n": 1, "to": "a"}
        with pytest.raises(UsageError, match="give one of them"):
            client.redrive(*jobs, args={}, set_arg={"n": 3})
        with pytest.warns(UserWarning, match="dropped the stored to, .* give set_arg"):
            client.redrive(*jobs, args={"n": 3})
        assert die() == [{"n": 3}] * 2
        client.redrive(jobs[0], set_arg={"n": "3"})
        die()
        assert [run["args"] for run in _selected(client, [jobs[0].id], {})] == [{"n": "3"}]
        monkeypatch.setattr("rota.cli.commands.redrive.FEW_JOBS", 1)
        both = list(_selected(client, [], {"everything": True, "limit": 1}))
        assert _read_for(client, both, None, {"n:": "1.10"}) == [None, {"n": 1.1}]
        with pytest.raises(UsageError, match=r"for some runs, and .* for others"):
            _read_for(client, both, None, {"n": "1.10"})


def test_a_user_can_type_null_for_an_argument_that_is_text():
    typed = {"a": "null", "b:": "null", "c": "7"}
    assert new_values(typed, {"a": "x", "b": "x", "c": 1}) == {"a": "null", "b": None, "c": 7}
    with pytest.raises(UsageError, match="write b=x"):
        new_values({"b:": "x"}, {})
