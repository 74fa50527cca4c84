"""Submits without a client, and `on_dead`, in real workers."""

from contextlib import closing
from pathlib import Path

import pytest
from rota import Call, Client

from tests.conftest import BOUND
from tests.integration.conftest import Fleet

pytestmark = pytest.mark.tier("core")


@pytest.fixture(scope="module")
def fleet(module_store_url, module_broker_url, tmp_path_factory):
    with closing(Fleet(module_store_url, module_broker_url, tmp_path_factory.mktemp("anywhere"))) as found:
        found.db.execute("create table heard (handler text, said text)")
        found.env |= {
            "ROTA_APP": "anywhere_app:app",
            "PYTHONPATH": str(Path(__file__).parent),
            "ROTA_UNKNOWN_AFTER": "1",
        }
        found.start("scheduler")
        found.env["ROTA_STORE"] = "postgresql://nobody@127.0.0.1:1/wrong"
        found.start("worker", "--store", module_store_url)
        yield found


@pytest.fixture
def client(fleet, module_store_url):
    with Client.open(module_store_url) as found:
        yield found


@pytest.mark.parametrize("handler", ["in_thread", "in_process"])
def test_the_threads_of_a_handler_submit_to_the_store_of_its_worker(client, handler):
    job = client.submit(Call(handler, {}, "anywhere"), tenant="acme", meta={"n": 1}, retry={"attempts": 1})
    own, from_thread, last = client.wait(job, BOUND)
    assert [client.wait(own, BOUND), client.wait(from_thread, BOUND), last] == [*[["acme", {"n": 1}]] * 2, True]


@pytest.mark.parametrize("handler", ["crash", "unknown"])
def test_the_app_hears_of_a_crash_and_of_an_unknown_handler(fleet, client, handler):
    client.submit(Call(handler, {"n": 7}, "anywhere"), tenant="acme", meta={"n": 1})
    heard = f"select array_agg(said) from heard where handler = '{handler}'"
    assert fleet.until("the job for the death", lambda: fleet.value(heard)) == ["acme {'n': 1} {'n': 7}"]
