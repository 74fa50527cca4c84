"""Take the screenshots of the console for the README: `make screenshots`.

A scheduler and a worker run a small app. The past of the schedules and the last day's figures are made up.
"""

import json
import math
import random
import subprocess
import time
from pathlib import Path
from urllib.parse import urlencode

from common import ROTA, Bench, end, open_bench
from rota import Client, after, cron, every
from rota.sched.node.trends import Trends
from servers.chromium import open_chromium
from shop import import_orders, report, send_invoice

ROOT = Path(__file__).resolve().parents[2]
SHOTS = {
    "now": ("/", False, 710),
    "job": (f"/job?{urlencode({'id': 'invoice-17'})}", False, 750),
    "schedules": ("/schedules", True, 680),
    "dead": ("/dead", True, 530),
    "runs": ("/runs", False, 720),
    "handlers": ("/handlers", False, 520),
}
"""The screens by the names of their files, whether they are dark, and their heights."""
PAST = """
insert into rota.history (ended_at, job_id, scheduled_for, outcome, reason, queue, handler, args, attempt, losses, due_at, claimed_at, begun_at)
select at + interval '2 s', id, at, case when n %% %(rare)s = 3 then 'skipped' else 'succeeded' end,
  case when n %% %(rare)s = 3 then 'overlap: the previous run was still alive' end, queue, handler, args, 1, 0, at, at, at
from rota.job, lateral (select n, now() - n * interval '3 min' as at from generate_series(1, 20) n) x where name = %(name)s
"""
DEAD = """
insert into rota.dead (job_id, scheduled_for, died_at, reason, part, queue, handler, args, attempt, losses, due_at, claimed_at)
select gen_random_uuid(), at, at, replace(%(reason)s, '#', n::text), 0, %(queue)s, %(handler)s, '{}', 3, 0, at, at
from (select n, now() - n * interval '47 s' as at from generate_series(1, %(runs)s::int) n) x
"""
MOVED = "update rota.run set errors = replace(errors::text, %s, '/srv/shop')::jsonb"
HOUR = """
insert into rota.member (kind, state, host, pid, version, ended_at, stats)
values ('worker', 'left', 'web-2', 1, '0.1.0', now(), %s::jsonb)
"""


def fill(bench: Bench) -> None:
    """Submit the jobs, and make up the past."""
    with Client.open(bench.store, "ann@web-1") as client:
        client.submit(report.call("yesterday"), cron("0 2 * * *", tz="Europe/Paris"), name="nightly-report")
        client.submit(report.call("today"), cron("*/15 8-18 * * mon-fri", tz="America/New_York"), name="sales-report")
        client.submit(import_orders.call("lyon"), every("10m", overlap="skip"), name="import-lyon")
        client.submit(import_orders.call("porto"), every("10m", overlap="skip"), name="import-porto")
        client.submit(report.call("week"), cron("0 7 * * mon"), name="weekly-report")
        client.pause("weekly-report", reason="the numbers of last week are wrong")
        client.trigger("import-lyon")
        client.submit_many((send_invoice.call(n), after(n / 20)) for n in range(200, 300) if n % 10 != 7)
        for number, tenant in ((17, "acme"), (27, "globex")):
            client.submit(send_invoice.call(number), key=f"invoice-{number}", tenant=tenant)
        for shop in ("oslo", "turin"):
            client.submit(import_orders.call(shop), key=f"first-import-{shop}", tenant="acme")
    for rare, name in ((40, "nightly-report"), (40, "sales-report"), (7, "import-lyon"), (11, "import-porto")):
        bench.db.execute(PAST, {"rare": rare, "name": name})
    deaths = [
        (
            41,
            "mail",
            "send_invoice",
            "3 attempts failed, the last with TimeoutError: no answer from smtp.example.com after # s",
        ),
        (6, "imports", "import_orders", "its handler does not retry ValueError: order # has no customer"),
        (1, "reports", "report", "poison: 3 workers were lost while they ran it"),
    ]
    for runs, queue, handler, reason in deaths:
        bench.db.execute(DEAD, {"runs": runs, "queue": queue, "handler": handler, "reason": reason})
    minute, hour = int(time.time() // 60), {}
    for ago in range(1, 60):
        trouble = 18 <= ago <= 26
        ended = round(900 + 300 * math.sin(ago / 9) + random.uniform(-80, 80)) // (2 if trouble else 1)
        late = random.uniform(9, 30) if trouble else random.uniform(0.05, 1.5)
        hour[str(minute - ago)] = [ended, round(ended / 9) if trouble else 0, late]
    bench.db.execute(HOUR, [json.dumps({"minutes": hour, "trends": {"app": "shop", **day_of_work()}})])


def day_of_work() -> dict[str, str]:
    """Make up what a worker has counted. Since a deploy 50 minutes ago, invoices fail and imports are slow."""
    now, clock = time.time(), [0.0]
    trends = Trends(lambda: clock[0])
    for ago in range(1440, 0, -1):
        clock[0], deployed = now - 60 * ago, ago <= 50
        usual = {"send_invoice": (800, 0.3), "import_orders": (2, 95 if deployed else 30), "report": (60, 1.2)}
        for handler, (runs, seconds) in usual.items():
            trends.ran([handler] * runs, [seconds * random.lognormvariate(0, 0.4) for _ in range(runs)])
        for _ in range(random.randrange(60, 100) if deployed else random.randrange(3)):
            trends.failed("send_invoice", dead=False)
        late = random.uniform(9, 30) if 18 <= ago <= 26 else random.uniform(0.05, 1.5)
        trends.started(["mail", "reports"], [late, random.uniform(0.02, 0.2)])
    return trends.packed(final=True)


def main() -> None:
    """Start the console, and open each screen."""
    with open_bench(name="screenshots") as bench:
        bench.env |= {"ROTA_APP": "shop:app", "PYTHONPATH": str(Path(__file__).parent)}
        with bench.node("scheduler"), bench.node("worker", quiet=True):
            bench.wait("the worker", lambda: bench.value("select count(*) > 0 from rota.handler"))
            fill(bench)
            bench.wait("a failure", lambda: bench.value("select count(*) > 0 from rota.run where state = 'retrying'"))
            time.sleep(8)  # the nodes report their figures
            bench.db.execute(MOVED, [str(Path(__file__).resolve().parent)])
            command = [ROTA, "web", "--json", "--listen", "127.0.0.1:0"]
            console = subprocess.Popen(command, env=bench.env, stdout=subprocess.PIPE, text=True)
            assert console.stdout is not None
            url = json.loads(console.stdout.readline())["url"].rstrip("/")
            for name, (path, dark, height) in SHOTS.items():
                with open_chromium(width=1200, height=height, dark=dark) as browser:
                    browser.get(url + path)
                    file = ROOT / "docs" / "screenshots" / f"{name}.png"
                    browser.save_screenshot(str(file))
                    print(file.relative_to(ROOT))
            end(console)


if __name__ == "__main__":
    main()
