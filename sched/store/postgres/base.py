"""The state that the parts of the Postgres store share."""

from abc import abstractmethod

from rota.sched.store.base import BaseStore
lazy from rota.sched.store.postgres.connections.connection import AsyncPostgresConnection
lazy from rota.sched.store.postgres.connections.listener import Listener


class Base(BaseStore):
    """The base class of `PostgresStore`, with the attributes that the functions in these modules use."""

    listener: Listener
    listening = False
    """Whether notifications arrive."""

    @property
    @abstractmethod
    def pooled(self) -> bool: ...

    @abstractmethod
    def async_connection(self, purpose: str, seconds: float = ...) -> AsyncPostgresConnection: ...
