"""Rota's schedules, with its default settings."""

import os
import signal

import schedules
from rota import Client, Submission, cron
from rota_app import WORKERS as _NODES
from rota_app import app, noop, prepare
from tally import ARGS

__all__ = ["WORKERS", "app", "prepare"]

WORKERS = [*_NODES, ["python", "herd_rota.py"]]
loaded = app.handler(schedules.loaded)

if __name__ == "__main__":
    with Client.open(os.environ["BENCH_STORE"]) as client:
        schedules.loading()
        client.submit_many(
            [Submission(noop.call(**ARGS), cron(schedules.DAILY), name=name) for name in schedules.names()]
        )
        client.submit(loaded.call())
    signal.pause()
