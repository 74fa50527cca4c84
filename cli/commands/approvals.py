"""`rota approvals` lists the tool calls that wait for a person, and `rota approve` and `rota deny` decide one."""

from typing import Annotated, Any

import typer
from rota.cli.commands.signal import why_undelivered
from rota.cli.common import command
from rota.cli.options import OF_JOBS, advise_filters, count, keywords, text
lazy from rota.cli.render import output
lazy from rota.sched.base.durations import count_text
lazy from rota.sched.base.masks import mask_json
lazy from rota.sched.client.client import Client
lazy from rota.sched.model.approvals import Decided

Job = Annotated[str, typer.Argument(metavar="JOB", help="The job, by id, name or job key, or a run as JOB@TIME.")]
Id = Annotated[str, typer.Argument(metavar="APPROVAL", help="The id of the approval, as `rota approvals` prints it.")]


@command(
    "rota approvals",
    "rota approvals --tenant acme --json",
    options={
        **{name: OF_JOBS[name] for name in ("queue", "handler", "tenant", "job")},
        "limit": count("List at most this many approvals. Default: all."),
    },
    reads=True,
)
def approvals(client: Client, limit: int | None, **which: Any) -> None:
    """List the tool calls that wait for an approval.

    Each entry has the job, the id of the approval, and the call with all its arguments. Only --json shows what looks like a secret.
    """
    listed = 0
    for each in client.approvals(limit=limit, **keywords(which)):
        listed += 1
        until = f"until {output.when(each.until)} UTC" if each.until else "without a timeout"
        tenant = f" of tenant {each.tenant}" if each.tenant else ""
        output.report(
            each._asdict(),
            f"{each.job_id} {each.id}  {each.tool} {mask_json(each.args)}",
            f"  {each.handler}{tenant} waits since {output.when(each.asked_at)} UTC, {until}",
        )
    if not listed:
        output.table([], [], "no open approvals")
        advise_filters(client, which)


@command("rota approve chat-7 5f0c2a91d3b4e687")
def approve(job: Job, approval: Id, client: Client) -> None:
    """Approve one call of a tool.

    The tool runs once all calls of the same model response have an answer. A decision is final, and it is safe to repeat it.
    """
    _report(client, job, client.approve(job, approval))


@command(
    "rota deny chat-7 5f0c2a91d3b4e687 --reason 'The order is older than 30 days.'",
    options={"reason": text("What the model learns about the denial.", "TEXT")},
)
def deny(job: Job, approval: Id, reason: str | None, client: Client) -> None:
    """Deny one call of a tool.

    The tool does not run, and the agent goes on without it. A decision is final, and it is safe to repeat it.
    """
    _report(client, job, client.deny(job, approval, reason))


def _report(client: Client, job: str, done: Decided) -> None:
    verdict, call = "approved" if done.approved else "denied", f"{done.tool} {output.brief(done.args)}"
    words = f"{call} was already {verdict}{f' by {done.by}' * bool(done.by)}" if done.duplicate else f"{verdict} {call}"
    left = f"; the agent still waits for {count_text(done.left, 'other call')}" if done.left else ""
    output.report(done._asdict(), f"{job}: {words}{left}{why_undelivered(client, job)}")
