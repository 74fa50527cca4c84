"""A Celery project that knows nothing of Rota but its transport, and a handler of Rota beside it."""

import asyncio
import logging
import os
import signal
import subprocess
import time
from pathlib import Path

import rota
from celery import Celery, Task, bootsteps, shared_task, signals
from celery.exceptions import Reject, SoftTimeLimitExceeded
from kombu import Queue
from kombu.common import Broadcast


def make(folder, rabbitmq=None):
    """With the URL of `rabbitmq`, the project does without Rota."""
    made = Celery("shop", broker=rabbitmq or "amqp://nobody@127.0.0.1:1/", backend=f"file://{folder}/results")
    made.conf.broker_transport = None if rabbitmq else "rota.contrib.celery:Transport"
    made.conf.update(worker_concurrency=2, worker_pool=os.environ.get("POOL", "prefork"), worker_lost_wait=0.1)
    made.conf.update(task_queues=[Queue("celery"), Broadcast("everyone")], worker_send_task_events=True)
    made.conf.update(control_queue_exclusive=True, event_queue_exclusive=True)
    return made


def note(*words):
    with (Path(os.environ["FOLDER"]) / "notes").open("a") as notes:
        notes.write(" ".join(map(str, words)) + "\n")


class Noting(Task):
    def on_failure(self, error, task_id, *_):
        note("on_failure", task_id, type(error).__name__)


class Step(bootsteps.StartStopStep):
    def start(self, _):
        note("bootstep", os.getpid())

    def stop(self, _):
        note("bootstep_stopped")


@shared_task(name="shop.pid")
def pid():
    Celery("another")
    return os.getpid()


@shared_task(name="shop.look", bind=True)
def look(self):
    request = self.request
    return [request.headers["shop"], request.argsrepr, request.properties["delivery_mode"], request.delivery_info]


@shared_task(name="shop.soft", soft_time_limit=6)
def soft():
    try:
        time.sleep(600)
    except SoftTimeLimitExceeded:
        return "cleaned up"


@shared_task(name="shop.hang", base=Noting, bind=True)
def hang(self, *, program=False):
    """Ends when a file has its id as the name."""
    if program:
        note("program", subprocess.Popen(["sleep", "600"]).pid)
    logging.getLogger("shop").warning("task %s waits", self.request.id)
    note("began", self.request.id)
    while not (Path(os.environ["FOLDER"]) / self.request.id).exists():
        time.sleep(0.02)


@shared_task(name="shop.count")
def count(n, seconds=0):
    note("count", n)
    time.sleep(seconds)


@shared_task(name="shop.crash")
def crash():
    print("about to crash with the password:", "HUNTER2")
    os.kill(os.getpid(), signal.SIGKILL)


@shared_task(name="shop.stubborn", bind=True, acks_late=True, reject_on_worker_lost=True)
def stubborn(self):
    """Dies, is requeued, and retries."""
    note("stubborn", self.request.retries, self.request.delivery_info["redelivered"])
    tries = (Path(os.environ["FOLDER"]) / "notes").read_text().count("stubborn")
    if tries == 1:
        os.kill(os.getpid(), signal.SIGKILL)
    if tries < 4:
        raise Reject(requeue=True) if tries == 2 else self.retry(countdown=0)
    # On RabbitMQ, Celery sends a retry before it stores the state RETRY, which could then overwrite this try's SUCCESS.
    while self.AsyncResult(self.request.id).state != "RETRY":
        time.sleep(0.02)


@shared_task(name="shop.part", acks_late=True, reject_on_worker_lost=True)
def part(n):
    note("part", n, os.getpid())
    rota.current_run().write("insert into public.charge values (:n)", {"n": n})
    time.sleep(0.05)
    return n


@shared_task(name="shop.total", acks_late=True, reject_on_worker_lost=True)
def total(numbers):
    return sum(numbers)


@shared_task(name="shop.pay", bind=True)
def pay(self):
    """Dies after its commit, before the result backend has its result."""
    with rota.current_run().transaction(raw=True) as connection:
        connection.execute("insert into public.charge values (7)")
    self.backend.store_result = lambda *_, **__: os.kill(os.getpid(), signal.SIGKILL)
    return [7]


class DyingAfterSuccess(Task):
    def on_success(self, *_):
        os.kill(os.getpid(), signal.SIGKILL)


@shared_task(name="shop.done", base=DyingAfterSuccess, bind=True)
def done(self, *, writes):
    """Dies after the result backend has stored its success."""
    if writes:
        rota.current_run().write("insert into public.charge values (8)")
        with rota.Client.open(os.environ["ROTA_STORE"]) as client:
            client.cancel(self.request.id)
    return {"n": 8}


class WithFallback(Task):
    def on_retry(self, _, task_id, *__):
        self.apply_async(kwargs={"small": True}, task_id=task_id, order_key="one")


@shared_task(name="shop.second_try", base=WithFallback, bind=True, retry_on_worker_lost=True, default_retry_delay=0)
def second_try(self, *, small=False):
    if not (small or self.request.retries):
        os.kill(os.getpid(), signal.SIGKILL)
    note("count", "attempt", rota.current_run().attempt)


if "FOLDER" in os.environ:
    app = make(os.environ["FOLDER"], os.environ.get("RABBITMQ"))
    app.steps["consumer"].add(Step)
    for name in ("worker_ready", "worker_process_init", "worker_shutting_down", "worker_shutdown"):
        getattr(signals, name).connect(lambda name=name, **_: note(name, os.getpid()), weak=False)
    signals.task_received.connect(lambda request, **_: note("received", request.id), weak=False)

native = rota.App("native")


@native.handler(retry=rota.Retry(base="10ms"))
async def greet(ctx: rota.Context) -> str:
    """The step that ends first has to win again in the second attempt."""
    words = {"goodbye": 1.0, "hello": 0.0}
    tasks = [asyncio.create_task(ctx.astep(word, asyncio.sleep, seconds, word)) for word, seconds in words.items()]
    (first,), _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    await asyncio.gather(*tasks)
    if ctx.attempt == 1:
        raise ConnectionError
    return first.result()
