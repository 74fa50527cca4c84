"""Handlers that leak memory and count in metrics of their own. Each exists as NAME_thread and NAME_process."""

from __future__ import annotations

import os
import threading
import time
from pathlib import Path

from prometheus_client import Counter, Gauge, Histogram
from rota import App, Retry

app = App("leaky")
calls = Counter("leaky_calls", "Calls", ["shape"])
sizes = Histogram("leaky_sizes", "Sizes", buckets=[1, 10])
Gauge("leaky_answer", "The same in each process").set(42)
leaked = []

if Path(os.environ["LEAKY_FOLDER"], "broken").exists():
    raise ImportError("a broken deploy")


def in_both_shapes(function):
    for shape, isolate in (("thread", None), ("process", "process")):
        app.handler(name=f"{function.__name__}_{shape}", retry=Retry(attempts=1), isolate=isolate)(function)


@in_both_shapes
def count(label: str = "", megabytes: int = 0):
    calls.labels(label).inc()
    sizes.observe(5)
    leaked.append(b"x" * megabytes * 1_000_000)
    return os.getpid()


@in_both_shapes
def waits(ctx):
    folder = Path(os.environ["LEAKY_FOLDER"])
    with (folder / "begun").open("a") as begun:
        begun.write(f"{os.getpid()}\n")
    while not ((folder / "gate").exists() or ctx.cancelled):
        time.sleep(0.02)
    return os.getpid()


@in_both_shapes
def leaves_a_thread():
    threading.Thread(target=threading.Event().wait, daemon=False).start()
    return os.getpid()
