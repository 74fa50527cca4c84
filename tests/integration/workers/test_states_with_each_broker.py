"""A job goes through the same states with RabbitMQ and with the broker inside the process."""

from __future__ import annotations

import asyncio

import psycopg
import pytest
from rota import App, Cancel, Client, Context, Retry, Snooze
from rota.sched.node.settings import Settings
from rota.sched.scheduler.service import Scheduler
from rota.workers.service import Worker

from tests.waiting import until_async

app = App("states")


@app.handler(retry=Retry(attempts=3, base=1, cap=1))
def step(ctx: Context, fate: str) -> None:
    if fate == "dead" or (fate == "retry" and ctx.attempt < 3):
        raise ConnectionError(fate)
    if fate == "cancel":
        raise Cancel
    if fate == "snooze" and ctx.last_checkpoint is None:
        ctx.checkpoint(1)
        raise Snooze(1)


STATES = {
    "fine": ["waiting", "running", "succeeded"],
    "retry": ["waiting", "running", "retrying", "running", "retrying", "running", "succeeded"],
    "snooze": ["waiting", "running", "retrying", "running", "succeeded"],
    "dead": ["waiting", "running", "retrying", "running", "retrying", "running", "dead"],
    "cancel": ["waiting", "running", "cancelled"],
}

RECORD = """
create table public.seen (n serial, fate text, state text);
create function public.see() returns trigger language plpgsql as $$ begin
  insert into public.seen (fate, state) values (new.args ->> 'fate', coalesce(to_jsonb(new) ->> tg_argv[0], 'dead'));
  return null;
end $$;
create trigger claimed after insert on rota.run for each row execute function public.see('state');
create trigger moved after update on rota.run for each row when (old.state <> new.state) execute function public.see('state');
create trigger ended after insert on rota.history for each row execute function public.see('outcome');
create trigger died after insert on rota.dead for each row execute function public.see('outcome');
"""
"""Lets the store record every state, however short it is."""


@pytest.mark.tier("long")
@pytest.mark.parametrize("broker", ["rabbitmq", "local"])
def test_a_job_goes_through_the_same_states_with_each_broker(store_url, broker, request):
    where = "local:" if broker == "local" else request.getfixturevalue("broker_url")
    settings = Settings(store=store_url, broker=where, app="states:app")

    async def run_until(done):
        stop = asyncio.Event()
        nodes = [asyncio.create_task(each.run(stop)) for each in (Scheduler(settings), Worker(settings, app))]
        try:
            await until_async(done, "all jobs to end")
        finally:
            stop.set()
            await asyncio.gather(*nodes)

    with psycopg.connect(store_url, autocommit=True) as db, Client.open(store_url) as client:
        db.execute(RECORD)
        jobs = {fate: client.submit(step.call(fate=fate)).id for fate in STATES}
        assert {client.get(job).state for job in jobs.values()} == {"scheduled"}
        asyncio.run(run_until(lambda: all(client.get(job).state == STATES[fate][-1] for fate, job in jobs.items())))
        assert dict(db.execute("select fate, array_agg(state order by n) from public.seen group by fate")) == STATES
