"""Each fact that the upgrade from 0.3.0 moves. That release runs `moved_facts.py STEP URL`, and this one calls `check`."""

import json
import sys
from dataclasses import replace

from rota import App, Client, Limit, __version__, after, every
from rota.sched.base.ids import RunKey
from rota.sched.model.attempts import End
from rota.sched.model.limits import PauseLimit
from rota.sched.model.request import new_job
from rota.sched.scheduler.simulated import SimulatedScheduler
from rota.sched.store import values
from rota.workers.simulated import SimulatedWorker

app = App("kept")
FIRST = "2010-01-01T00:00:00Z"


@app.handler
def work(tag: str) -> None: ...


@app.handler(limit=Limit("one", running=1))
def limited(tag: str) -> None: ...


app.schedule("declared", work.call("declared"), every("30d"))


class Nodes:
    def __init__(self, client):
        self.client, self.scheduler, self.worker = client, SimulatedScheduler(client), SimulatedWorker(client, app)
        self.worker_id = getattr(self.worker, "node", None) or self.worker.member  # its name up to 0.7.0

    def begin(self):
        """Begins all runs that can, and returns them by their tags."""
        messages = [*self.scheduler.claim(), *self.scheduler.claim()]
        refs = [(RunKey(each.job_id, each.scheduled_for), each.dispatch) for each in messages]
        begun = self.client.run(self.client.store.begin(self.worker_id, refs)).begun if refs else []
        return {json.loads(run.args)["tag"]: run for run in begun}

    def end(self, run, kind, **more):
        assert not self.client.run(self.client.store.settle([End(run.key, run.fence, kind, **more)]))


def fill(client):
    client.store.migrate()
    nodes, ids = Nodes(client), {}
    client.run(client.store.beat(nodes.worker_id, {"trends": {"app": "kept", "handlers": "packed"}}))
    client.apply(app)
    client.pause("declared", reason="not yet")
    client.cancel("declared")
    ids["former"] = client.submit(work.call("former"), every("30d"), name="former").id
    client.cancel("former")
    for tag in ("dead", "ended", "waiting"):
        ids[tag] = client.submit(work.call(tag), every("3650d", start=FIRST), name=tag).id
    for tag in ("dead", "ended"):
        client.backfill(tag, FIRST, FIRST, unknown=True)
    ids["replaced"] = client.submit(work.call("replaced"), key="document", on_conflict="replace").id
    ids["paused"] = client.submit(limited.call("paused")).id

    runs = nodes.begin()
    dead = runs["dead"]
    client.run(client.store.commit_checkpoint(End(dead.key, dead.fence, "checkpoint", result='{"page": "Łódź"}')))
    nodes.end(dead, "dead", reason="halfway", error='{"attempt": 1, "type": "OSError", "message": "no"}')
    nodes.end(runs["ended"], "succeeded")
    ids["second"] = client.submit(work.call("second"), key="document", on_conflict="replace").id
    ids["waiter"] = client.submit(work.call("waiter"), needs=[client.submit(work.call("member"), after("1d"))]).id
    report = new_job(work.call("report"), after("1d"))
    report = report._replace(policy=replace(report.policy, dead="a run", meta={"app": "mine"}))
    ids["report"] = client.run(client.store.submit([report]))[0].id
    client.run(client.store.limits(PauseLimit("one", None, "ann")))
    nodes.end(runs["paused"], "retry", redispatch=True)
    assert nodes.begin() == {}
    client.pause(ids["paused"], by="ann", reason="wait")
    client.backfill("waiting", FIRST, FIRST, unknown=True)
    return ids


def leave(client):
    """Only the old release runs this, so it uses the names of that release."""
    for node in client.status().members:
        client.run(client.store.leave(node["id"]))
    client.run(client.store.join(values.NewMember("worker", "killed", 1, __version__, lease=1e-6)))


def check(client, ids, until):
    assert client.status().members == []
    assert client.get("former").id == ids["former"]
    assert client.run(client.store.trends("handlers", 3600))[1] == [{"app": "kept", "handlers": "packed"}]
    client.apply(app)
    assert client.get("declared").job["paused_reason"] == "not yet"
    assert client.get(ids["waiter"]).needs["members"] == 1
    assert client.get(ids["report"]).job["policy"] == {"dead": "a run", "meta": {"app": "mine"}}
    second = client.get(ids["second"])
    assert (second.job or second.runs[0])["policy"] == {"after": ids["replaced"]}

    backfilled = [
        *client.runs(backfilled=True),
        *client.dead(backfilled=True),
        *client.runs(history=True, backfilled=True),
    ]
    errors = {run["args"]["tag"]: run["errors"] and [each["type"] for each in run["errors"]] for run in backfilled}
    assert errors == {"waiting": None, "dead": ["OSError"], "ended": None}
    (paused,) = client.get(ids["paused"]).runs
    assert (paused["paused_by"], paused["paused_reason"], paused["errors"]) == ("ann", "wait", None)

    third = client.submit(work.call("third"), key="document", on_conflict="replace")
    assert client.get(third.id).job["policy"] == {"after": ids["replaced"]}
    client.redrive("dead")
    client.resume(ids["paused"])
    client.run(client.store.limits(PauseLimit("one", 0, "")))
    client.submit(limited.call("beyond the limit"))
    nodes = Nodes(client)
    nodes.scheduler.sweep()
    runs = {}
    until(lambda: runs.update(nodes.begin()) or len(runs) >= 4, "the runs")
    assert runs.keys() == {"dead", "waiting", "paused", "third"}, runs.keys()
    assert json.loads(runs["dead"].checkpoint) == {"page": "Łódź"}
    assert client.get(ids["replaced"]).state == "cancelled"


if __name__ == "__main__":
    with Client.open(sys.argv[2]) as opened:
        print(json.dumps(globals()[sys.argv[1]](opened)))
