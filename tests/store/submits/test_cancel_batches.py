"""A cancel by filter ends idle jobs in batches, and the others one by one."""

import psycopg
import pytest
from rota import App, Client, Submission, after, every
from rota.sched.client import cancel
from rota.sched.store.common.changes import cancel_many

from tests.store.stores import POSTGRES, on, on_every_store

app = App("mail")


@app.handler
def send(n: int = 0) -> None: ...


@app.handler
def report() -> None: ...


@pytest.fixture
def client(user_store):
    with Client(user_store.store) as client:
        yield client


@pytest.fixture
def singly(monkeypatch):
    """The jobs whose cancel has got a transaction of its own."""
    jobs, wrap = [], cancel._if_it_matches
    monkeypatch.setattr(cancel, "PORTION", 8)
    monkeypatch.setattr(
        cancel,
        "_if_it_matches",
        lambda store, row, *rest: jobs.append(cancel_many.target_of(row)[0]) or wrap(store, row, *rest),
    )
    return jobs


@on_every_store
@pytest.mark.parametrize("order_key", [None, "a"])
def test_only_a_running_run_gets_its_own_transaction(user_store, client, singly, order_key):
    cluster, running = user_store.cluster, client.submit(send.call(), order_key=order_key)
    scheduler = cluster.join()
    cluster.begin(cluster.join("worker"), *cluster.claim(scheduler))
    jobs = client.submit_many(Submission(send.call(n), after(3600 * (n % 2)), order_key=order_key) for n in range(20))
    cluster.claim(scheduler)
    jobs.append(client.submit(send.call(), every("1h")))
    other = client.submit(report.call(), after("1h"))
    assert len(client.cancel(handler="send", schedules=True, dry_run=True).targets) == 22
    done = client.cancel(handler="send", schedules=True, reason="spam")
    assert (len(done.targets), done.running, {*singly}) == (22, 1, {running.id})
    assert {client.get(job).history[0]["reason"] for job in jobs} == {f"cancelled by {client.name}: spam"}
    assert [row["id"] for row in client.jobs()] == [other.id]


@on_every_store
def test_named_schedules_end_together_unless_rota_has_to_remember_them(client, singly):
    acme, declaring = client.for_tenant("acme"), App("plans")
    plain = [acme.submit(send.call(n), every("1h"), name=f"plan-{n}", on_conflict="replace") for n in range(12)]
    bounded = acme.submit(send.call(), every("1h", max_runs=3), name="trial", on_conflict="replace")
    declaring.schedule("declared", send.call(), every("1h"), tenant="acme")
    client.apply(declaring)
    declared = acme.get("declared").job["id"]
    with pytest.warns(UserWarning, match="app plans declares schedule declared"):
        assert len(acme.cancel(everything=True, schedules=True).targets) == 14
    assert {*singly} == {bounded.id, declared}
    assert {row["job_id"] for row in acme.ended_schedules()} == {declared, *(job.id for job in (bounded, *plain))}
    assert acme.get("plan-7").state == "cancelled"


@on_every_store
def test_a_batch_ends_the_jobs_that_need_its_jobs_and_keeps_the_limit(client, singly):
    batch = client.submit(report.call(), needs=[(send.call(n), after("1h")) for n in range(20)])
    done = client.cancel(handler="send", limit=11)
    assert (len(done.targets), done.more, len(singly)) == (11, True, 1)
    assert (client.get(batch).state, len([*client.jobs()])) == ("cancelled", 9)


@on_every_store
def test_a_job_that_no_longer_matches_stays(client, monkeypatch):
    jobs, cancel_idle = client.submit_many([(send.call(1), after("1h"))] * 3), cancel.cancel_idle

    def after_an_update(*args):
        client.update(jobs[1], arg={"n": 2})
        return cancel_idle(*args)

    monkeypatch.setattr(cancel, "cancel_idle", after_an_update)
    assert {*client.cancel(arg={"n": 1}).targets} == {jobs[0].id, jobs[2].id}


@on(POSTGRES)
def test_a_locked_job_of_a_line_is_cancelled_before_the_first_one(user_store, client, monkeypatch):
    jobs, wrap, left = [client.submit(send.call(n), order_key="a") for n in range(4)], cancel._if_it_matches, []
    with psycopg.connect(user_store.url) as holder:
        holder.execute("select from rota.job where id = %s for update", [jobs[2].id])

        def after_the_commit(*args):
            left.extend(row["id"] for row in client.jobs())
            holder.commit()
            return wrap(*args)

        monkeypatch.setattr(cancel, "_if_it_matches", after_the_commit)
        assert len(client.cancel(order_key="a").targets) == 4
    assert {jobs[0].id, jobs[2].id} <= {*left}


@on_every_store
def test_the_idle_members_of_a_job_end_together(user_store, client, monkeypatch):
    batch = client.submit(report.call(), needs=[(send.call(n), after(3600 * (n % 2))) for n in range(20)])
    user_store.cluster.claim(user_store.cluster.join())
    singly, change = [], client.store.change
    monkeypatch.setattr(client.store, "change", lambda target, how: singly.append(target) or change(target, how))
    done = client.cancel(batch, members=True)
    assert (len(done.targets), done.runs, singly) == (21, 10, [batch.id])
    assert [*client.jobs(), *client.runs()] == []
