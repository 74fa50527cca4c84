"""A Celery project that knows nothing of Rota but its transport, and a handler of Rota beside it."""

import os
import signal
import time
from pathlib import Path

import rota
from celery import Celery, Task, shared_task, signals
from celery.exceptions import SoftTimeLimitExceeded


def make(folder):
    made = Celery("shop", broker="amqp://nobody@127.0.0.1:1/", backend=f"file://{folder}/results")
    made.conf.broker_transport = "rota.contrib.celery:Transport"
    made.conf.worker_concurrency = 2
    made.conf.worker_pool = os.environ.get("POOL", "prefork")
    return made


def note(*words):
    with (Path(os.environ["FOLDER"]) / "notes").open("a") as notes:
        notes.write(" ".join(map(str, words)) + "\n")


class Noting(Task):
    def on_failure(self, error, task_id, *_):
        note("on_failure", task_id, type(error).__name__)


@shared_task(name="shop.pid")
def pid():
    return os.getpid()


@shared_task(name="shop.soft", soft_time_limit=0.1)
def soft():
    try:
        time.sleep(600)
    except SoftTimeLimitExceeded:
        return "cleaned up"


@shared_task(name="shop.hang", base=Noting, bind=True)
def hang(self):
    note("began", self.request.id)
    time.sleep(600)


@shared_task(name="shop.crash", base=Noting)
def crash():
    os.kill(os.getpid(), signal.SIGKILL)


@shared_task(name="shop.part", acks_late=True)
def part(n):
    note("part", n)
    time.sleep(0.05)
    return n


@shared_task(name="shop.total", acks_late=True)
def total(numbers):
    note("total", sum(numbers))
    return sum(numbers)


if "FOLDER" in os.environ:
    app = make(os.environ["FOLDER"])
    for name in ("worker_init", "worker_ready", "worker_process_init", "worker_process_shutdown", "worker_shutdown"):
        getattr(signals, name).connect(lambda name=name, **_: note(name, os.getpid()), weak=False)

native = rota.App("native")


@native.handler
def greet() -> str:
    return "hello"
