"""The rights of AMQP users. Pure."""

from collections.abc import Sequence
from typing import Any, NamedTuple

from rota.sched.base.errors import Refused
from rota.sched.base.shell import word

SHELL = "rota_command"
"""The handler that runs shell commands (api/commands.py). A right covers it only by naming it."""


class Sender(NamedTuple):
    """The AMQP user who sent a request, and the rights that the request needs: submit, change or redrive.

    Requests from Python and the command line have None instead of a sender. They need no rights.

    scope: the scope of the sender's job keys.
    """

    user: str
    needs: Sequence[str]
    scope: str | None = None


class Right(NamedTuple):
    """A right of an AMQP user, as `rota access` lists it. The user `*` stands for every sender.

    None for a handler, queue or tenant means any, except that the handler `rota_command` always has to be named. The tenant `""`
    stands for jobs without a tenant.
    """

    user: str
    action: str
    handler: str | None = None
    queue: str | None = None
    tenant: str | None = None

    def within(self, other: Right) -> bool:
        """Whether `other` includes this right: it has the same user and action, and covers at least the same jobs."""
        return all(wider in {None, own} for own, wider in zip(self, other, strict=True))


def covered(rights: Sequence[Right], sender: Sender | None, job: Any) -> bool:
    """Whether a sender has all the rights that it needs on `job`, a job or run with its queue, handler, tenant and submitter.

    Users may change and redrive the jobs that they submitted themselves, except shell commands. Everything else needs a
    right.
    """
    if sender is None:
        return True
    shell = job.handler == SHELL

    def covers(right: Right, action: str) -> bool:
        return (
            right.user in {sender.user, "*"}
            and right.action == action
            and (not shell if right.handler is None else right.handler == job.handler)
            and right.queue in {None, job.queue}
            and right.tenant in {None, job.tenant or ""}
        )

    own = job.submitter == sender.user and not shell
    return all((own and need != "submit") or any(covers(right, need) for right in rights) for need in sender.needs)


def forbidden(user: str, handler: str, queue: str, tenant: str | None) -> Refused:
    """The error for a job that an AMQP user may not submit. `user` is empty if the message does not name one."""
    who = f"user {user!r}" if user else "a message without the property user_id"
    whose = f" for tenant {tenant}" if tenant else ""
    limits = f"--handler {handler}{f' --tenant {tenant}' if tenant else ''}"
    remedy = f"an operator can allow it with `rota access allow {word(user or '*')} submit {limits}`"
    return Refused(f"{who} may not submit {handler} to queue {queue}{whose}: {remedy}")
