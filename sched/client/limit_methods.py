"""The methods of both clients that list and change limits."""

from collections.abc import Iterable

from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.base.ids import check_name
from rota.sched.client.base import Base, request
from rota.sched.client.plans import Plan
lazy from rota.sched.client.members import outlasting_begun
lazy from rota.sched.model.edits import Pause
lazy from rota.sched.model.limits import ALL_QUEUES, EnforceLimits, PauseLimit, SetLimit, UnsetLimit, check_limit_name
lazy from rota.sched.model.retry_and_policy import Duration, positive
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.views import Filter, LimitRow
lazy from rota.sched.timing.schedule import Schedule


def _changing(store: Store, change: SetLimit | UnsetLimit | PauseLimit, connection: object | None) -> Plan[None]:
    """Changes a limit. After a caller's commit, the schedulers enforce it (`common/limits/renew_gates.py`)."""
    if connection is not None:
        yield connection, store.borrowed_limits(change)
        return
    yield store.limits(change)
    if isinstance(change, SetLimit) or (isinstance(change, PauseLimit) and change.seconds != 0):
        yield store.limits(EnforceLimits())


class LimitMethods(Base):
    """The requests of `rota limits`, and of `rota pause --all`."""

    @request
    def limits(self) -> Plan[list[LimitRow]]:
        """Returns all limits by name, with their rules, their pauses and the numbers of their active and held runs."""
        rows: list[LimitRow] = yield self.store.limits()
        return rows

    @request
    def set_limit(  # noqa: PLR0913 - the fields of the request
        self,
        name: str,
        *,
        running: int | None = None,
        rate: float | str | None = None,
        open: Schedule | None = None,  # noqa: A002 - the opposite of closed
        closed: Schedule | None = None,
        key: str | None = None,
        weight: int | None = None,
        unset: Iterable[str] = (),
        connection: object | None = None,
    ) -> Plan[None]:
        """Sets rules of a limit, which also apply to waiting runs. They override the code's. Other rules stay as they are.

            client.set_limit("tenant:acme", rate="10/s")

        Args:
            name: the name of a limit in the code, `queue:QUEUE` or `tenant:TENANT`.
            running: the most runs at a time.
            rate: the most starts, such as "10/s".
            open, closed: the opening hours of the whole limit, as for `Limit`.
            key: set the rules only for this limit key. "" stands for the runs without one.
            weight: the runs that this limit key starts in each round of the round-robin among the keys.
            unset: the names of rules to remove, such as ["rate"]. Those of the code then apply again.
            connection: changes the limit in a transaction of yours, as for `submit`. Schedulers wait until that transaction ends,
                so make this call its last statement.

        Raises:
            UsageError: an argument is invalid, the limit would never open, or you give `key` for a limit without keys.
            NotFound: no worker has announced a limit with this name.
        """
        change = SetLimit(name, key, running, rate, weight, open, closed, unset)
        return (yield from _changing(self.store, change, connection))

    @request
    def unset_limit(self, name: str, *, key: str | None = None, connection: object | None = None) -> Plan[None]:
        """Removes the rules that were set for a limit or for one limit key, so that the code's apply again. A pause stays.

        Takes its arguments as `set_limit` does, and raises NotFound if there is no such limit.
        """
        return (yield from _changing(self.store, UnsetLimit(name, key), connection))

    @request
    def pause_limit(  # noqa: PLR0913 - the fields of the request
        self,
        name: str,
        duration: Duration | None = None,
        *,
        key: str | None = None,
        by: str | None = None,
        reason: str | None = None,
        connection: object | None = None,
    ) -> Plan[None]:
        """Pauses a limit or one limit key, so that none of its runs starts. Running attempts continue.

            client.pause_limit("tenant:acme", reason="unpaid")

        Args:
            name, key, connection: as for `set_limit`, which also raises the same errors.
            duration: the length of the pause, such as "10m". Default: until you resume the limit.
            by: the name of the user who pauses it. Default: the name of this client.
            reason: the reason, as `limits` shows it.
        """
        who = Pause(self._by(by), reason)
        change = PauseLimit(check_limit_name(name), positive(duration, "duration"), who.by, who.reason, key=key)
        yield from _changing(self.store, change, connection)
        if connection is None:
            queue = name.removeprefix("queue:") if name.startswith("queue:") else None
            yield from outlasting_begun(self.store, Filter(queue=queue))

    @request
    def resume_limit(
        self,
        name: str,
        *,
        key: str | None = None,
        by: str | None = None,
        reason: str | None = None,
        connection: object | None = None,
    ) -> Plan[None]:
        """Ends the pause of a limit or of one limit key, and closes its breaker. Without `key`, this resumes all limit keys, too.

        Takes its arguments as `pause_limit` does, and raises the same errors. Only the resume of a whole limit takes a `reason`.
        """
        who = Pause(self._by(by), reason)
        if key is not None and reason:
            raise UsageError("reason is only recorded for a whole limit: leave it out, or leave out the key")
        return (yield from _changing(self.store, PauseLimit(name, 0, who.by, who.reason, key=key), connection))

    @request
    def pause_all(
        self,
        duration: Duration | None = None,
        *,
        except_queues: Iterable[str] = (),
        by: str | None = None,
        reason: str | None = None,
    ) -> Plan[None]:
        """Pauses all queues, also those that appear later. No attempt starts after this call has returned, and running ones continue.

            client.pause_all("2h", except_queues=["alerts"], reason="database upgrade")

        It replaces an earlier pause of all queues, and changes no other pause. `limits` shows it as the limit `queue:*`.

        Args:
            duration: the length of the pause. Default: until `resume_all`.
            except_queues: the queues that go on.
            by, reason: as for `pause_limit`.
        """
        if isinstance(except_queues, str | bytes) or not isinstance(except_queues, Iterable):
            raise UsageError(f"except_queues is {quoted(except_queues)}: give a list of queues, such as ['alerts']")
        who, spared = Pause(self._by(by), reason), tuple(check_name(each, "queue") for each in except_queues)
        change = PauseLimit(ALL_QUEUES, positive(duration, "duration"), who.by, who.reason, spared=spared)
        yield from _changing(self.store, change, None)
        yield from outlasting_begun(self.store, Filter())

    @request
    def resume_all(self, *, by: str | None = None, reason: str | None = None) -> Plan[None]:
        """Ends the pause of `pause_all`, if there is one. Queues, limits and jobs that were paused one by one stay paused.

        Args:
            by, reason: as for `pause_limit`.
        """
        who = Pause(self._by(by), reason)
        return (yield from _changing(self.store, PauseLimit(ALL_QUEUES, 0, who.by, who.reason), None))
