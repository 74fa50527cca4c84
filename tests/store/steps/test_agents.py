"""An agent with a stream, a cost, a secret and a clean-up, on every store. tests/unit/agents has the rules of agents."""

import pytest

pytest.importorskip("pydantic_ai")  # `make test-lowest` lacks it

from pydantic import SecretStr
from pydantic_ai import Agent
from pydantic_ai.models.test import TestModel
from rota import CancelledRun, Conflict, Context, Limit, current_run
from rota.contrib.pydantic_ai import RotaDurability
from rota.workers.simulated import SimulatedWorker

from tests.store.steps.test_steps import INSERT, shop
from tests.store.stores import on_every_store

__all__ = ["shop"]


@on_every_store
def test_an_agent_streams_writes_once_and_is_cleaned_up_after_its_cancel(shop, monkeypatch):
    monkeypatch.setenv("ROTA_SECRET_KEYS", "k" * 32)
    model, seen = TestModel(custom_output_text="all done"), []
    agent = Agent(model, name="helper", capabilities=[RotaDurability(stream=True)])

    @agent.tool_plain
    def charge() -> None:
        current_run().write(INSERT, {"id": 1})

    @shop.app.handler
    def tidy_up(cancelled: CancelledRun) -> None:
        seen.append(len(cancelled.steps))

    @shop.app.handler(limit=Limit("model", rate="200000/m", cost="tokens"), on_cancel=tidy_up)
    async def answer(ctx: Context, tokens: int, api_key: SecretStr) -> None:
        seen.append(api_key.get_secret_value())
        await agent.run("hi")
        await ctx.await_for("never")

    shop.worker, shop.scheduler = SimulatedWorker(shop.client, shop.app, pools=shop.pools), shop.cluster.join()
    job = shop.client.submit(answer.call(1000, SecretStr("sk-1234")), key="a")
    assert shop.client.submit(answer.call(1000, SecretStr("sk-1234")), key="a", on_conflict="keep").duplicate
    with pytest.raises(Conflict):
        shop.client.submit(answer.call(1000, SecretStr("other")), key="a")
    assert shop.run() + shop.run(60) == ["sleep"]
    assert "sk-1234" not in str(shop.client.get(job))
    shop.client.cancel(job)
    assert shop.run() == ["succeeded"]
    *words, end = shop.client.stream(job)
    assert ("".join(item.value for item in words), end.value["outcome"]) == ("all done", "cancelled")
    assert (seen, shop.user_store.charges()) == (["sk-1234", 3], [1])
