"""A handler with a secret, which asks for two approvals."""

from pydantic import BaseModel, SecretStr
from rota import App, Context
from rota.sched.model.approvals import Asking, ToolCall
from rota.workers.execution.adapters import AdaptedRun

app = App("desk")


class Customer(BaseModel):
    name: str
    phrase: SecretStr


@app.handler
async def refund(ctx: Context, order: int, customer: Customer, *, express: bool = False) -> list:
    calls = [ToolCall(name, name, name, {"order": order}, "approvals") for name in ("pay", "ship")]
    answers = (await AdaptedRun(ctx).await_answers("token", 3600, Asking(calls, lambda _: None)))["approvals"]
    return [customer.phrase.get_secret_value()[::-1], express, answers["pay"], answers["ship"] is True]
