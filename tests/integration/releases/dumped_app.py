"""The app of the stores in `dumps/`. Every release can run it: `dumped_app.py` fills the store of its running nodes."""

import os
import time
from datetime import UTC, datetime

import rota

UPGRADED = "UPGRADED" in os.environ
TEXT = "Zoë 日本 '\\ %s"
FAR = datetime(2090, 3, 1, tzinfo=UTC)
TICKS = 30
app = rota.App("dumped")


@app.handler
def echo(value: str) -> str:
    return value


@app.handler
def fails() -> str:
    if not UPGRADED:
        raise rota.NoRetry("not yet")
    return "mended"


@app.handler
def retries(ctx: rota.Context) -> int:
    if not UPGRADED:
        ctx.checkpoint(3)
        raise rota.RetryAfter(3 * 86_400)
    return ctx.last_checkpoint


@app.handler
def hangs() -> str:
    while not UPGRADED:
        time.sleep(0.1)
    return "free"


@app.handler
def gathers(ctx: rota.Context) -> list[str]:
    return sorted(member.result for member in ctx.members())


@app.handler
def waits(ctx: rota.Context) -> list[bool | str]:
    return [ctx.step("first", lambda: UPGRADED), ctx.wait_for("go")]


def fill(client):
    """Stores a job in each state. Each has a name or key, which says what it is."""

    def until(done):
        while not done():
            time.sleep(0.1)

    def reach(state, call, key, *when, **options):
        job = client.submit(call, *when, key=key, **options).id
        until(lambda: client.get(job).state == state)
        return job

    far = rota.at(FAR)
    done = reach("succeeded", echo.call(value=TEXT), "done")
    dead = reach("dead", fails.call(), "dead", tenant="acme")
    reach("retrying", retries.call(), "retrying")
    reach("running", hangs.call(), "running")
    reach("waiting", echo.call(value="queued"), "queued", queue="idle")
    reach("scheduled", echo.call(value=TEXT), "far", far)
    client.pause(reach("scheduled", echo.call(value="paused"), "paused", far), reason="wait")
    client.submit(echo.call(value="nightly"), rota.cron("30 2 29 2 *", tz="Europe/Paris"), name="nightly")
    if hasattr(rota.Context, "members"):
        client.submit(gathers.call(), key="batch", needs=[done, dead])
    if hasattr(rota.Context, "step"):
        reach("sleeping", waits.call(), "sleeping")
        reach("dead", fails.call(), "first in line", order_key="line")
        client.submit(echo.call(value="second"), key="second in line", order_key="line")
    if hasattr(rota, "Calendar"):
        acme = client.for_tenant("acme")
        acme.set_calendar("office", closed=["2090-03-01"])
        monthly = rota.rrule("FREQ=MONTHLY;BYMONTHDAY=1", start=FAR, calendar="office", roll="next")
        acme.submit(echo.call(value="payroll"), monthly, name="payroll", deadline="1h")
    for overlap, misfire in (("buffer_one", "run_earliest"), ("buffer_all", "run_all")):
        try:
            when = rota.every(0.5, overlap=overlap, misfire=misfire, max_runs=TICKS)
        except rota.UsageError:  # 0.1.0, 0.2.0 and releases after 0.6.0 do not have them
            continue
        client.submit(hangs.call(), when, name=overlap)
        until(lambda name=overlap: len(client.get(name).runs) > 1)


if __name__ == "__main__":
    with rota.Client.open(os.environ["ROTA_STORE"], "ada@laptop") as opened:
        fill(opened)
