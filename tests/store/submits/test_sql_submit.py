"""`rota.submit` in SQL stores the same rows as the Python client."""

import json
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import psycopg
import pytest
from psycopg.rows import dict_row
from psycopg.types.json import Jsonb
from rota import Client, after, at
from rota.sched.base.sizes import ARGS_LIMIT, HIGHEST_LIMIT
from rota.sched.model.job import Call
from rota.sched.model.names import HandlerRow
from rota.sched.store.postgres.fragments.notify import WAKE_CHANNEL

from tests import roles
from tests.store.conftest import heard

NINE = datetime(2030, 1, 7, 9, tzinfo=UTC)
ARGS = {"b": [1, 2.5, {"z": None, "é": True, "Z": 'a "quote"\n\x01'}], "a10": 1, "a2": -0.0001, "": {}}


@pytest.fixture
def client(store_url):
    with Client.open(store_url) as client:
        for app in ("billing", "shop"):
            rows = [HandlerRow("send", app, "mail", {}), HandlerRow(f"{app}_only", app, app, {})]
            client.run(client.store.announce(rows, ["mail", app]))
        yield client


@pytest.fixture
def db(client, store_url):
    """A connection with the rights of programs that only submit."""
    with psycopg.connect(roles.as_role("client", store_url), autocommit=True) as connection:
        yield connection


def submit(db, handler="shop.send", args=None, **more):
    names = ", ".join(f"{name} => %({name})s" for name in more)
    sql = f"select rota.submit(%(handler)s, %(args)s{', ' if names else ''}{names})::text"
    return db.execute(sql, {"handler": handler, "args": Jsonb(args or {}), **more}).fetchone()[0]


@pytest.mark.parametrize(
    ("when", "moment"),
    [(None, {}), (at(NINE), {"at": NINE}), (after("80s"), {"after": "80 s"}), (after(0.25), {"after": "0.25 s"})],
)
@pytest.mark.parametrize("more", [{}, {"tenant": "acme", "queue": "shop"}])
def test_a_row_from_sql_equals_a_row_from_the_client(client, db, cluster, when, moment, more):
    ids = [
        submit(db, args=ARGS, key="sql", **moment, **more),
        client.submit(Call("send", ARGS, "mail"), *[when] * (when is not None), key="python", **more).id,
    ]
    assert ids[0][14] == ids[1][14] == "7"  # the version of the id
    with psycopg.connect(cluster.testbed.url, row_factory=dict_row) as rows:
        jobs = [rows.execute("select * from rota.job where id = %s", [job]).fetchone() for job in ids]
        keys = [rows.execute("select * from rota.key where job_id = %s", [job]).fetchone() for job in ids]
    for job, key in zip(jobs, keys, strict=True):
        assert job.pop("part") == job.pop("id").int % 64
        del key["job_id"], key["key"], job["json_order"]  # the function takes jsonb, which has no order
        created_at = job.pop("created_at")
        for row, column in (job, "next_run_at"), (job, "scheduled_for"), (key, "until"):
            if row[column] != NINE:
                # The client reads the clock several times, so the times are only compared within 10 seconds.
                row[column] = ((row[column] - created_at).total_seconds() + 10) // 20
    assert jobs[0] == jobs[1]
    assert keys[0] == keys[1]


@pytest.mark.parametrize("zone", ["UTC", "Europe/Berlin"])
def test_a_delay_follows_the_calendar_as_in_postgres(client, db, cluster, zone):
    delays = ["1 month", "2 months", "6 months", "1 year", "1 month 3 days 2 hours", "200 days"]
    db.execute(f"set time zone '{zone}'")
    jobs = [submit(db, after=delay) for delay in delays]
    with psycopg.connect(cluster.testbed.url) as rows:
        rows.execute(f"set time zone '{zone}'")
        for job, delay in zip(jobs, delays, strict=True):
            sql = "select scheduled_for, created_at + %s::interval from rota.job where id = %s"
            due, expected = rows.execute(sql, [delay, job]).fetchone()
            assert due == expected, delay


def test_a_key_is_shared_with_the_client(client, db):
    job = client.submit(Call("send", ARGS, "mail"), key="k").id
    assert submit(db, args=ARGS, key="k") == job
    with pytest.raises(
        psycopg.errors.UniqueViolation, match=f"key 'k' belongs to job {job}, which has another request"
    ):
        submit(db, args={"n": 1}, key="k")
    assert submit(db, args={"n": 1}, key="other") != job


@pytest.mark.parametrize("of_handler", [{}, {"priority": 0}, {"priority": 4, "deadline": 60.0}])
def test_priority_deadline_and_on_late_are_as_from_the_client(client, db, of_handler):
    client.run(client.store.announce([HandlerRow("pay", "shop", "mail", {}, of_handler)], ["mail"]))
    own = [{}, {"priority": 0}, {"deadline": timedelta(seconds=0.5)}]
    own += [{"priority": 9, "deadline": timedelta(hours=1), "on_late": "send", "order_key": "o"}]
    for n, options in enumerate(own):
        job = client.submit(Call("pay", {}, "mail"), key=f"k{n}", **options).id
        assert submit(db, "pay", key=f"k{n}", **options) == job
        assert client.get(submit(db, "pay", **options)).job["policy"] == client.get(job).job["policy"]
    for name, wrong in {"priority": 10, "deadline": "0 s", "on_late": "nobody"}.items():
        with pytest.raises(psycopg.Error, match=f"^{name} "):
            submit(db, "pay", **{name: wrong})


def test_a_key_holds_until_seven_days_after_its_job_has_ended(client, db, cluster):
    job = submit(db, key="k", after="30 days")
    cluster.testbed.pass_time(8 * 86_400)
    assert submit(db, key="k", after="30 days") == job
    client.cancel(job)
    cluster.testbed.pass_time(6 * 86_400)
    with pytest.raises(psycopg.errors.UniqueViolation, match="which was cancelled"):
        submit(db, key="k", after="30 days")
    cluster.testbed.pass_time(86_401)
    assert submit(db, key="k", after="30 days") != job


def test_concurrent_submits_with_one_key_store_one_job(client, db, cluster, store_url):
    def go(_):
        with psycopg.connect(store_url) as connection:
            return submit(connection, key="k")

    with ThreadPoolExecutor(8) as threads:
        assert len(set(threads.map(go, range(8)))) == 1
    assert cluster.stored() == 1


@pytest.mark.parametrize(
    ("more", "message"),
    [
        ({"handler": "sned"}, "handler 'sned' is unknown: check the name, or start a worker"),
        ({"handler": "other.send"}, "handler 'other.send' is unknown"),
        ({"handler": None}, "handler NULL is unknown"),
        ({"handler": "send"}, "more than one app: give its full name, billing.send or shop.send"),
        ({"queue": "mial"}, "queue 'mial' is unknown"),
        ({"args": [1]}, r"args is \[1\]: give a JSON object"),
        ({"args": {"text": "x" * ARGS_LIMIT}}, f"{ARGS_LIMIT + 11} bytes of JSON, which is more than 1 MiB"),
        ({"tenant": "a b"}, "tenant 'a b' is not a name"),
        ({"handler": ""}, "handler '' is unknown"),
        ({"queue": ""}, "queue '' is unknown"),
        ({"tenant": ""}, "tenant '' is not a name"),
        ({"key": ""}, "key has 0 characters"),
        ({"at": "infinity"}, "from the year 1 to 9999"),
        ({"after": "-1 s"}, "not negative"),
        ({"after": "1 s", "at": NINE}, "give one of them"),
    ],
)
def test_an_invalid_submit_fails_with_a_remedy(db, cluster, more, message):
    with pytest.raises(psycopg.Error, match=message):
        submit(db, **more)
    assert cluster.stored() == 0


@pytest.mark.parametrize(("setting", "limit"), [("", ARGS_LIMIT), ("2MiB", 2 * ARGS_LIMIT), ("1GB", HIGHEST_LIMIT)])
def test_arguments_of_exactly_the_longest_size_are_accepted(db, setting, limit):
    db.execute("select set_config('rota.max_args', %s, false)", [setting])
    args = {"n": [1] * 1000, "text": ""}
    args["text"] = "x" * (limit - len(json.dumps(args, separators=(",", ":"))))
    submit(db, args=args)
    args["text"] += "x"
    with pytest.raises(psycopg.Error, match="more than"):
        submit(db, args=args)


def test_a_trigger_submits_a_job_if_its_transaction_commits(client, cluster, store_url):
    cluster.sql("create table public.purchase (id integer)")
    cluster.sql("""create function public.bill() returns trigger language plpgsql as $$ begin
      perform rota.submit('shop_only', jsonb_build_object('id', new.id), key => 'purchase-' || new.id); return new; end $$""")
    cluster.sql("create trigger bill after insert on public.purchase for each row execute function public.bill()")
    with psycopg.connect(store_url, autocommit=True) as ear, psycopg.connect(store_url) as db:
        ear.execute(f"listen {WAKE_CHANNEL}")
        db.execute("insert into public.purchase values (1)")
        db.rollback()
        db.execute("insert into public.purchase values (2), (3)")
        db.commit()
        assert heard(ear, cluster)
    cluster.testbed.wake()
    assert sorted(cluster.args_of(each)["id"] for each in cluster.claim(cluster.join())) == [2, 3]


def test_the_key_of_a_cancelled_job_is_refused(client, db):
    client.cancel(job := submit(db, key="k"))
    with pytest.raises(psycopg.errors.UniqueViolation, match=f"job {job}, which was cancelled"):
        submit(db, key="k")
