"""A handler that calls a service, which is away until the file in SERVICE exists."""

from __future__ import annotations

import os
import time
from pathlib import Path

from rota import App, Breaker, Limit, Retry

app = App("limits")
service = Limit("service", running=10, breaker=Breaker(on=(ConnectionError,), of=5, pause="1s", cap="2s"))


@app.handler(limit=service, retry=Retry(attempts=2, base=0.1))
def call() -> None:
    """Call the service, and write a line with the time."""
    up = Path(os.environ["SERVICE"])
    with up.with_suffix(".log").open("a") as log:
        log.write(f"{time.time()} {up.exists():d}\n")
    if not up.exists():
        raise ConnectionError("the service is away")
