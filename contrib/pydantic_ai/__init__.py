"""Runs the agents of pydantic-ai as steps of a job, through its interface for engines, `pydantic_ai.durable_exec`."""

from rota.contrib.pydantic_ai.approvals import approval_id
from rota.contrib.pydantic_ai.durability import RotaDurability

__all__ = ["RotaDurability", "approval_id"]
