"""Each kind of write of a client. The previous release runs `old_client.py STEP URL`, before and after the migration."""

import json
import sys
from datetime import UTC, datetime, timedelta

import sqlalchemy as sa
from rota import App, Client, NoRetry, NotMigrated, Retry, after, every
from rota.sched.base.errors import StoreFault
from rota.sched.model.limits import PauseLimit, SetLimit
from rota.sched.scheduler.simulated import SimulatedScheduler
from rota.workers.simulated import SimulatedWorker

app = App("kept")


@app.handler(retry=Retry(base=3600))
def work(*, final: bool = False) -> None: ...


app.schedule("declared", work.call(), every("30d"))


def fill(client):
    client.store.migrate()
    scheduler, worker = SimulatedScheduler(client), SimulatedWorker(client, app)
    client.submit(work.call(), key="retrying")
    client.submit(work.call(final=True), key="dead")
    for message in scheduler.claim():
        attempt = worker.begin(message)
        worker.end(attempt, None, NoRetry("for good") if "true" in attempt.run.args else ValueError("not yet"))
    assert [client.get(key).state for key in ("retrying", "dead")] == ["retrying", "dead"]
    for key in ("waiting", "paused"):
        client.submit(work.call(), after("1h"), key=key)
    client.submit(work.call(), every("1h"), name="hourly")
    client.pause("paused")
    for node in client.status().members:
        client.run(client.store.leave(node["id"]))


def write(client):
    """Returns the writes that have not raised NotMigrated."""

    def in_transaction(**options):
        url = sa.make_url(sys.argv[2])
        driver = {"postgresql": "psycopg", "sqlite": "pysqlite"}.get(url.get_backend_name(), "pymysql")
        url = url.set(drivername=f"{url.get_backend_name()}+{driver}")
        with sa.create_engine(url, poolclass=sa.NullPool).connect() as connection:
            try:
                client.submit(work.call(), connection=connection, **options)
            finally:
                connection.commit()  # like a caller that ignores the error

    now = datetime.now(UTC)
    writes = {
        "submit": lambda: client.submit(work.call()),
        "submit many": lambda: client.submit_many([work.call(), work.call()]),
        "submit with a key": lambda: client.submit(work.call(), key="new"),
        "submit with an order key": lambda: client.submit(work.call(), order_key="line"),
        "submit with needs": lambda: client.submit(work.call(), needs=[work.call()]),
        "submit a schedule": lambda: client.submit(work.call(), every("1h"), name="new"),
        "replace": lambda: client.submit(work.call(), key="waiting", on_conflict="replace"),
        "submit in a transaction": in_transaction,
        "submit a new key and queue in a transaction": lambda: in_transaction(key="new", queue="new"),
        "apply": lambda: client.apply(app),
        "update": lambda: client.update("waiting", after("2h")),
        "pause": lambda: client.pause("waiting"),
        "pause a run": lambda: client.pause("retrying"),
        "resume": lambda: client.resume("paused"),
        "trigger": lambda: client.trigger("hourly"),
        "backfill": lambda: client.backfill("hourly", now - timedelta(hours=3), now, unknown=True),
        "signal": lambda: client.signal("waiting", "go"),
        "retry": lambda: client.retry("retrying"),
        "cancel": lambda: client.cancel("waiting"),
        "cancel a run": lambda: client.cancel("retrying"),
        "redrive": lambda: client.redrive("dead"),
        "discard": lambda: client.discard("dead"),
        "pause a queue": lambda: client.pause_queue("kept"),
        "resume a queue": lambda: client.resume_queue("kept"),
        "set a limit": lambda: client.run(client.store.limits(SetLimit("tenant:acme", running=1))),
        "pause a limit": lambda: client.run(client.store.limits(PauseLimit("tenant:acme", None, "ann"))),
        "resume a limit": lambda: client.run(client.store.limits(PauseLimit("tenant:acme", 0, "ann"))),
        "pause a key": lambda: client.run(client.store.limits(PauseLimit("queue:kept", 60, "ann", key="acme"))),
    }
    accepted = []
    for name, request in writes.items():
        try:
            request()
        except NotMigrated:
            continue
        except StoreFault as error:
            if "ON CONFLICT specification" in str(error):  # the primary key of job keys now has the tenant
                continue
            raise
        accepted.append(name)
    return accepted


if __name__ == "__main__":
    with Client.open(sys.argv[2]) as opened:
        print(json.dumps({"fill": fill, "write": write}[sys.argv[1]](opened)))
