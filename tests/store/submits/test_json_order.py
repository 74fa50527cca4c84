"""A dict arrives with its keys in the order in which it was sent, on each way through each store."""

import json

import psycopg
import pytest
from hypothesis import given
from hypothesis import strategies as st
from psycopg.types.string import TextLoader
from rota import Call, Context, DeadRun, NoRetry, after, every
from rota.sched.base.storable import jsonb_place
from rota.sched.store.postgres.json_order import in_order, job_order, order_of
from rota.sched.store.views import Filter

from tests.store.steps import test_children
from tests.store.steps.test_children import settle
from tests.store.stores import on, on_every_store

shop = test_children.shop
ROW = {"quantity": 2, "price": {"net": 990, "id": 1}, "id": [{"id": 2, "net": 3}]}
OTHER = {"id": 7, "quantity": 1, "price": 5}


@on_every_store
def test_a_run_gets_each_value_in_its_order_after_a_sleep_and_a_redrive(shop):
    def echo(row):
        return row

    def flow(ctx: Context, row):
        if not ctx.last_checkpoint:
            ctx.checkpoint(row)
            raise NoRetry
        values = [row, ctx.meta, ctx.last_checkpoint, ctx.step("copy", echo, row), ctx.wait_for("row")]
        shop.calls.append([*values, ctx.call("echo", child.call(row))])
        return row

    child, parent = shop.app.handler(echo), shop.app.handler(flow)
    shop.submit(lambda: None, handler={"name": "announces"})
    job = shop.client.submit(parent.call(ROW), meta=ROW)
    settle(shop)
    shop.client.redrive(job)
    shop.client.signal(job, "row", ROW)
    settle(shop)
    view = shop.client.get(job)
    read = [shop.client.wait(job, 0), view.history[0]["args"]["row"], view.signals[0]["value"]]
    assert [*map(repr, (*shop.calls[0], *read))] == [repr(ROW)] * 9


@on_every_store
@pytest.mark.parametrize(
    "way", ["call", "name", "many", "keyed", "schedule", "debounce", "update", "redrive", "set_arg"]
)
def test_kwargs_come_in_their_order(shop, way):  # noqa: C901 - one for each way
    def flow(**row):
        if "price" not in row and "n" not in row:
            raise NoRetry
        shop.calls.append(row)

    handler, client, sent = shop.app.handler(flow), shop.client, [ROW]
    shop.submit(lambda: None, handler={"name": "announces"})
    match way:
        case "call":
            client.submit(handler.call(**OTHER))
            sent = [OTHER]
        case "name":
            client.submit(Call("flow", ROW, handler.queue))
        case "many":
            sent = [ROW, {"n": 1}, OTHER]
            client.submit_many(handler.call(**each) for each in sent)
        case "keyed":
            rows = ROW, dict(reversed(ROW.items()))
            assert [client.submit(handler.call(**each), key="k").duplicate for each in rows] == [False, True]
        case "schedule":
            client.submit(handler.call(**ROW), every("3650d"), name="s")
            client.update("s", timeout=5)
            client.trigger("s")
        case "debounce":
            for each in (OTHER, ROW):
                client.submit(handler.call(**each), after(5), key="k", on_conflict="replace", max_delay=60)
        case "update":
            client.update(client.submit(handler.call(**OTHER), after(5)), args=ROW)
        case "redrive" | "set_arg":
            job = client.submit(handler.call(quantity=ROW))
            settle(shop)
            client.redrive(job, **{"args": OTHER} if way == "redrive" else {way: {"price": 5, "id": OTHER}})
            sent = [OTHER if way == "redrive" else {"quantity": ROW, "price": 5, "id": OTHER}]
    for seconds in (0, 6):
        settle(shop, seconds)
    assert sorted(map(repr, shop.calls)) == sorted(map(repr, sent))


@on_every_store
def test_members_and_on_dead_get_dicts_in_their_order(shop):
    @shop.app.handler
    def echo(row):
        return row

    @shop.app.handler
    def mourn(ctx: Context, dead: DeadRun):
        shop.calls += [dead.args["row"], ctx.meta]

    @shop.app.handler(on_dead=mourn)
    def total(ctx: Context, row):
        shop.calls += [each.result for each in ctx.members()]
        raise NoRetry

    shop.submit(lambda: None, handler={"name": "announces"})
    shop.client.submit(total.call(ROW), needs=[echo.call(ROW)], meta=ROW)
    settle(shop)
    assert [*map(repr, shop.calls)] == [repr(ROW)] * 3
    assert (
        len(
            [
                *shop.client.dead(
                    arg={"row": '{"id": [{"id": 2, "net": 3}], "price": {"id": 1, "net": 990}, "quantity": 2}'}
                )
            ]
        )
        == 1
    )


@on("postgres")
def test_a_call_without_dicts_stores_no_order(shop):
    @shop.app.handler
    def mail(subject: str, to: str, copies: list[str]): ...

    shop.client.submit(mail.call("hi", "ann", []))
    assert shop.user_store.sql("select count(json_order) from rota.job")[0] == 0


@on("postgres")
def test_a_connection_that_returns_json_as_text_gets_it_in_order(shop):
    @shop.app.handler
    def echo(row):
        return row

    shop.submit(lambda: None, handler={"name": "announces"})
    job = shop.client.submit(echo.call(ROW))
    settle(shop)
    with psycopg.connect(shop.user_store.url) as connection:
        connection.adapters.register_loader("jsonb", TextLoader)  # as Django does
        queries = shop.client.store.find("history", Filter(job=job.id)).queries()
        with pytest.raises(StopIteration) as end:  # noqa: PT012 - it drives the steps
            rows = None
            while query := queries.send(rows):
                rows = connection.execute(query.sql, query.params).fetchall()
    (row,) = end.value.value.rows
    assert (row["args"], row["result"]) == (json.dumps({"row": ROW}), json.dumps(ROW))


JSON = st.recursive(
    st.integers(0, 1),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(["a", "é", "bb"]), inner),
)


def as_jsonb(value):
    return json.loads(
        json.dumps(value), object_hook=lambda each: {key: each[key] for key in sorted(each, key=jsonb_place)}
    )


@given(JSON, JSON)
def test_an_order_restores_its_value_and_changes_no_other(value, other):
    order = order_of(json.dumps(value))
    assert (repr(in_order(as_jsonb(value), order)), in_order(as_jsonb(other), order)) == (repr(value), other)
    assert (order is None) == (repr(as_jsonb(value)) == repr(value))


def test_the_rows_of_a_table_share_one_list_of_keys():
    assert job_order(json.dumps({"rows": [OTHER] * 1000}), None) == '{"args":[["id","quantity","price"]]}'
