"""Errors of the set-up. Each message is one line and ends with the remedy."""


class ServerError(Exception):
    """Base class of both errors."""


class Missing(ServerError):  # noqa: N818 - the message says the rest
    """A program is missing and cannot be installed on this machine."""


class NotReady(ServerError):  # noqa: N818 - the message says the rest
    """A server or node failed to start."""
