"""Each job with `notify` is reported with its true outcome, while nodes are killed and their connections cut."""

import json
import random
from contextlib import closing
from urllib.parse import urlsplit

import pytest
from proxy import Proxy

from tests.integration.amqp.test_ingest import Service
from tests.integration.conftest import Fleet
from tests.schedule import repeat

APP = """
from rota import App, NoRetry

app = App("chaos")


@app.handler
def double(n: int) -> int:
    if n % 4 == 1:
        raise NoRetry(f"no {n}")
    return 2 * n
"""
ROUND = 50
"""The jobs between two faults."""
FAULTS = ("scheduler", "broker", "worker", "store")


def through(proxy, url):
    return url.replace(f":{urlsplit(url).port}/", f":{proxy.port}/")


def is_true(notice):
    n = int(notice["key"])
    if n % 4 == 1:
        return notice["outcome"] == "dead" and notice["reason"].endswith(f"no {n}")
    return (
        notice["outcome"] == "cancelled"
        if n % 4 == 3
        else (notice["outcome"], notice["result"]) == ("succeeded", 2 * n)
    )


@pytest.mark.parametrize("jobs", [200, repeat(1000)])
def test_each_job_is_reported_and_never_wrongly(store_url, broker_url, make_user, tmp_path, jobs):
    (tmp_path / "app.py").write_text(APP)
    chance, heard, ids = random.Random(1), [], {}
    with (
        Proxy(urlsplit(store_url).port) as store,
        Proxy(urlsplit(broker_url).port) as broker,
        closing(Fleet(store_url, broker_url, tmp_path)) as fleet,
        closing(Service(make_user("shop"))) as shop,
    ):
        fleet.env |= {"PYTHONPATH": str(tmp_path), "ROTA_STORE": through(store, store_url)}
        fleet.env["ROTA_BROKER"] = through(broker, broker_url)
        nodes = {kind: [fleet.start(kind), fleet.start(kind)] for kind in ("scheduler", "worker")}
        fleet.until_working()
        fleet.until_connected()

        def reported(most):
            for properties, body in iter(lambda: shop.get(shop.answers), None):
                if properties.type == "notice":
                    heard.append(json.loads(body) | {"correlation": properties.correlation_id})
                elif properties.correlation_id:
                    assert ids.setdefault(properties.correlation_id, job := json.loads(body)["job_id"]) == job
                    if int(properties.correlation_id) % 4 == 3:
                        shop.publish({"id": properties.correlation_id}, kind="job.cancel")
            return len({each["key"] for each in heard}) >= most

        for first in range(0, jobs, ROUND):
            for n in range(first, first + ROUND):
                body = {"handler": "double", "args": {"n": n}, "when": {"after": 3600 if n % 4 == 3 else n % 3}}
                shop.publish(body | {"key": str(n), "notify": True}, correlation_id=str(n), delivery_mode=2)
            if (fault := FAULTS[first // ROUND % len(FAULTS)]) in nodes:
                fleet.until("a notice of this round", lambda first=first: reported(first + 1))
                nodes[fault].pop(0).kill()  # the oldest scheduler publishes the notices
                nodes[fault].append(fleet.start(fault))
            else:
                fleet.until(
                    "the nodes",
                    lambda: all(" joined" in fleet.log_of(each) for pair in nodes.values() for each in pair),
                )
                (store if fault == "store" else broker).cut(chance.randrange(20_000), None, 1.0)
        fleet.until("all notices", lambda: reported(jobs) and len(ids) == jobs)

    assert [each for each in heard if not is_true(each)] == []
    assert {(each["key"], each["correlation"], each["job_id"]) for each in heard} == {(n, n, ids[n]) for n in ids}
