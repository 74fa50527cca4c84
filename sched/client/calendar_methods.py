"""The methods of both clients that read and change calendars."""

from collections.abc import Iterable

from rota.sched.base.errors import NotFound, UsageError
from rota.sched.base.user_warnings import warn_user
from rota.sched.client.base import Base, request
from rota.sched.client.plans import Plan, retry_in_doubt
from rota.sched.store.transaction import transaction
from rota.sched.timing.calendars import Calendar, Days, check_full_name, full_name, is_code, of_code
lazy from rota.sched.model.declared_schedules import calendar_undone_by_deploy
lazy from rota.sched.store.common.calendars import all_calendars, delete_calendar, one_calendar, write_calendar
lazy from rota.sched.store.common.recompute_cursors import sweep


class CalendarMethods(Base):
    """The requests of `rota calendars`."""

    @request
    def calendars(self) -> Plan[list[Calendar]]:
        """Returns the stored calendars, sorted by name. A tenant's client lists only those of its tenant."""
        found: list[Calendar] = yield all_calendars(self.store)
        return found

    @request
    def calendar(self, name: str) -> Plan[Calendar]:
        """Returns a stored calendar, or that of a code such as "DE-BE".

        Raises:
            NotFound: there is no such calendar.
        """
        if isinstance(name, str) and is_code(name):
            try:
                return of_code(name)
            except UsageError as error:
                raise NotFound(str(error)) from None
        check_full_name(name)
        found: Calendar = yield one_calendar(self.store, name)
        return found

    @request
    def set_calendar(
        self,
        name: str,
        *,
        base: str | None = None,
        closed: Days = (),
        open: Days = (),  # noqa: A002 - the opposite of closed
        weekend: Iterable[str] | None = None,
    ) -> Plan[int]:
        """Stores a calendar, or replaces its whole definition. Returns the number of schedules whose next tick it has moved.

            client.set_calendar("factory", base="DE-BY", closed=["2030-08-01/2030-08-14"])

        The change applies to all schedules of the calendar, also paused ones, and drops or doubles no run that rolls. If the call
        is interrupted, the schedulers move the remaining ticks within a minute. Storing the same definition again changes nothing.

        A tenant's client stores a calendar that only the jobs of its tenant can use. Other clients know it as "TENANT/NAME".

        Args:
            name, base, closed, open, weekend: as for `Calendar`.

        Raises:
            UsageError: an argument is invalid.
            Conflict: a tenant's new calendar has the name of one that all tenants share.
        """
        name = full_name(name, self.store.tenant)
        calendar = Calendar(name, base=base, closed=closed, open=open, weekend=weekend)
        if text := calendar_undone_by_deploy(name, (yield self.store.figures())):
            warn_user(text)
        yield from retry_in_doubt(
            lambda _: transaction()(write_calendar)(self.store, calendar), "set the calendar again"
        )
        return (yield from sweep(self.store, [name]))

    @request
    def delete_calendar(self, name: str) -> Plan[None]:
        """Deletes a stored calendar. It first waits for open transactions that have submitted a schedule with this calendar.

        Raises:
            NotFound: there is no such calendar.
            Conflict: a schedule uses it, also a paused one, or the hours of a limit do.
        """
        name = full_name(name, self.store.tenant)
        yield from retry_in_doubt(
            lambda repeated: delete_calendar(self.store, name, repeated=repeated), "check with `rota calendars`"
        )
