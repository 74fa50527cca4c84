"""Changes of stored jobs while a scheduler and a worker are running."""

from __future__ import annotations

from datetime import UTC, datetime

from app import effect
from rota import Client, after, every

RUNNING = "select count(*) from rota.run where state = 'running'"
PAUSE_KNOWN = """
select j.scheduled_for < clock_timestamp() - interval '5 s' from rota.job j, rota.pause q, rota.member m
where j.name = 'often' and q.target = 'queue:demo' and m.kind = 'scheduler' and m.beat_at > q.paused_at + interval '6 s'
"""
"""True once the scheduler has sent a heartbeat well after the pause, and has left a due tick alone."""


def test_a_change_or_a_trigger_wakes_a_sleeping_scheduler(fleet):
    asleep = "select count(*) from rota.member where wakes_at > clock_timestamp() + interval '2 s'"
    with Client.open(fleet.store) as client:
        client.submit(effect.call(key="k"), every("30d"), name="monthly")
        client.submit(effect.call(key="once"), after("30d"), key="once")
        for number, (key, do) in enumerate(
            [
                ("k", lambda: client.trigger("monthly")),
                ("k", lambda: client.update("monthly", every="20d", run_now=True)),
                ("k", lambda: client.update("monthly", every=1)),
            ],
            1,
        ):
            fleet.until("the scheduler to sleep", lambda: fleet.value(asleep))
            do()
            fleet.until("the run", lambda key=key, number=number: fleet.effects(key) >= number)
        client.update("monthly", every="30d")
        ((id_,),) = fleet.db.execute("select id::text from rota.job where args ->> 'key' = 'once'").fetchall()
        fleet.until("the scheduler to sleep", lambda: fleet.value(asleep))
        client.update(id_, after(0))
        fleet.until("the one-off job", lambda: fleet.effects("once") == 1)


def test_paused_jobs_and_queues_do_not_run_until_they_are_resumed(fleet):
    with Client.open(fleet.store) as client:
        client.submit(effect.call(key="k"), every(0.5, misfire="run_all"), name="often")
        once = client.submit(effect.call(key="once"), after("1h"))
        client.pause(once.id)
        fleet.db.execute("update rota.job set next_run_at = clock_timestamp() where id = %s", [once.id])
        fleet.until("ticks", lambda: fleet.effects("k") >= 2)
        client.pause("often", reason="enough")
        fleet.until("the running runs to end", lambda: not fleet.value(RUNNING))
        before = fleet.effects("k")
        client.submit(effect.call(key="other"), after(2))
        fleet.until("the job that is not paused", lambda: fleet.effects("other"))
        assert (fleet.effects("k"), fleet.effects("once")) == (before, 0)
        client.resume("often")
        client.resume(once.id)
        fleet.until("the late runs", lambda: fleet.effects("k") >= before + 4 and fleet.effects("once"))
        gaps = """select count(*) from (select tick - lag(tick) over (order by tick) as gap from demo_effect where key = 'k') x
          where gap <> interval '0.5 s'"""
        # A late tick may still run after later ones. A missing tick stays missing.
        fleet.until("no tick to be missing", lambda: fleet.value(gaps) == 0)

        client.pause_queue("demo", reason="the other side is down")
        fleet.until("the scheduler to read the pause", lambda: fleet.value(PAUSE_KNOWN))
        fleet.until("the running runs to end", lambda: not fleet.value(RUNNING))
        before = fleet.effects("k")
        client.submit(effect.call(key="later"))
        client.trigger("often")
        seen = paused_since(fleet)
        fleet.until("two seconds to pass", lambda: paused_since(fleet) > seen + 2)
        assert (fleet.effects("k"), fleet.effects("later")) == (before, 0)
        assert "queue demo is paused by client@" in fleet.doctor()[1]["paused"]["text"]
        client.resume_queue("demo")
        fleet.until("the runs that waited", lambda: fleet.effects("later") and fleet.effects("k") > before + 8)
        client.cancel("often")


def paused_since(fleet):
    (at,) = fleet.db.execute("select paused_at from rota.pause where target = 'queue:demo'").fetchone()
    return (datetime.now(UTC) - at).total_seconds()
