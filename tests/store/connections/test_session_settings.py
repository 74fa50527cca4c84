"""Rota's statements do not depend on the settings of its role or database."""

from __future__ import annotations

from contextlib import closing

import psycopg
import pytest
from psycopg import sql
from rota.sched.model.attempts import End
from rota.sched.store import open_store
from rota.sched.store.transaction import Query, transaction
from rota.sched.timing.schedule import Schedule

SETTINGS = {
    "datestyle": "SQL, DMY",
    "intervalstyle": "sql_standard",
    "timezone": "Asia/Kolkata",
    "client_encoding": "LATIN1",
    "extra_float_digits": "-15",
    "bytea_output": "escape",
    "default_transaction_isolation": "serializable",
    "lock_timeout": "1ms",
    "idle_in_transaction_session_timeout": "1ms",
    "synchronous_commit": "off",
    "standard_conforming_strings": "off",
    "array_nulls": "off",
    "search_path": "",
    "row_security": "off",
}


@pytest.fixture
def strange_house(house, store_url):
    """A house whose database has its own settings, which apply to new sessions."""
    name = sql.Identifier(psycopg.conninfo.conninfo_to_dict(store_url)["dbname"])
    for setting, value in SETTINGS.items():
        house.bed.sql(sql.SQL("alter database {} set {} = {}").format(name, sql.Identifier(setting), value))
    house.link.close()
    return house


@transaction()
def in_force(*names):
    """The settings inside one of Rota's transactions."""
    rows = yield Query("select name, setting from pg_settings where name = any(%s)", [list(names)])
    return dict(rows)


def test_rota_does_not_depend_on_the_settings_of_its_database(strange_house):
    house = strange_house
    scheduler, worker = house.join(), house.join("worker")
    job = house.job(when=Schedule(every=1), args='{"who":"Zoë Ł"}', name="Ł")
    house.submit(job)
    house.bed.pass_time(3)
    begun = house.begin(worker, *house.claim(scheduler))
    assert house.run(house.store.settle([End(begun[0].key, begun[0].fence, "dead", "Łost", None, '{"n":1}')])) == {}
    assert house.run(house.store.status()).dead == 1
    assert house.shown(job.id).job["args"] == {"who": "Zoë Ł"}
    assert house.recover(scheduler).dead_members == []


@pytest.mark.usefixtures("strange_house")
@pytest.mark.parametrize("pooled", [False, True])
def test_transactions_use_the_settings_of_rota(store_url, make_pgbouncer, pooled):
    url = make_pgbouncer(store=store_url).url if pooled else store_url
    with closing(open_store(url).link("test")) as link:
        found = link.run(in_force("transaction_isolation", "synchronous_commit", "lock_timeout", "DateStyle"))
    assert found == {
        "transaction_isolation": "read committed",
        "synchronous_commit": "on",
        "lock_timeout": "0",
        "DateStyle": "ISO, DMY",
    }


def test_the_statements_of_workers_are_planned_once_even_for_single_runs(house):
    plans = (
        "select sum(custom_plans)::int, sum(generic_plans)::int from pg_prepared_statements where statement ~ 'xfence'"
    )

    @transaction()
    def planned():
        return (yield Query(plans))[0]

    for _ in range(15):
        *_, begun = house.started()
        house.run(house.store.settle([End(begun.key, begun.fence, "succeeded")]))
    custom, generic = house.run(planned())
    assert (custom, generic > 0) == (0, True)
