"""The suite with which pydantic-ai checks its engines, in the sandbox. Each run ends dead, so that a redrive can recover it."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

pytest.importorskip("pydantic_ai")  # `make test-lowest` lacks it

from pydantic_ai.durable_exec.conformance import DurableEngineSuite, EngineRun
from rota import App, Limit, NoRetry, Retry
from rota.contrib.pydantic_ai import RotaDurability
from rota.testing import Sandbox

pytestmark = pytest.mark.tier("rest")

QUOTA = Limit("model", rate="1000000/s", cost="tokens")


class Engine:
    name = "Rota"

    def __init__(self, thread):
        self._thread, self._agent, self._output = thread, None, None
        app = App("agents")

        @app.handler(limit=QUOTA, retry=Retry(attempts=1))
        async def answer(prompt: str, tokens: int = 0) -> None:
            self._output = (await self._agent.run(prompt)).output
            raise NoRetry

        self._answer, self.box = answer, thread.submit(Sandbox, app).result()

    def durability(self):
        return RotaDurability(limit=QUOTA)

    async def run(self, agent, prompt):
        self._agent = agent
        return await self._in_thread(lambda: self._execute(self.box.client.submit(self._answer.call(prompt)).id))

    async def recover(self, run, *, after=None):
        def redrive():
            step = None if after is None else f"{self._agent.name}/{run.units[after]}"
            assert self.box.client.redrive(run.id, from_step=step, still_wanted=True).left == {}
            return self._execute(run.id)

        return await self._in_thread(redrive)

    def _in_thread(self, function):
        return asyncio.wrap_future(self._thread.submit(function))

    def _execute(self, job):
        self._output = None
        *_, last = self.box.advance("1m")
        steps = [(row["step_name"].partition("/")[2], row["error"]) for row in self.box.client.get(job).steps]
        units, failed = ([name for name, error in steps if bool(error) is fails] for fails in (False, True))
        return EngineRun(job, self._output or last.error, units, failed=failed)


class TestRota(DurableEngineSuite):
    @pytest.fixture
    def anyio_backend(self):
        return "asyncio"

    @pytest.fixture
    def engine(self):
        with ThreadPoolExecutor(1) as thread:
            yield (engine := Engine(thread))
            thread.submit(engine.box.close).result()
