"""Lets a message through even if pika cannot decode its headers, such as tables that nest more than 32 deep.

Any sender can set such headers. pika would discard the message, so a command would vanish without an answer, and it would close
the connection of `rota parked`. A command is complete without its headers, so Rota drops only those.
"""

from __future__ import annotations

from pika import spec


def tolerate_odd_headers() -> None:
    """Makes pika decode the properties of all messages in this process with `_Properties`."""
    spec.props[spec.BasicProperties.INDEX] = _Properties


class _Properties(spec.BasicProperties):
    def decode(self, encoded: bytes, offset: int = 0) -> spec.BasicProperties:
        try:
            return super().decode(encoded, offset)
        except Exception:  # noqa: BLE001 - pika passes on any exception that a value causes
            return super().decode(_without_headers(encoded[offset:]))


def _without_headers(encoded: bytes) -> bytes:
    """Removes the table of headers from encoded properties. At most two short strings precede it (AMQP 0-9-1, 4.2.6.1)."""
    flags = int.from_bytes(encoded[:2])
    start = 2
    for flag in (spec.BasicProperties.FLAG_CONTENT_TYPE, spec.BasicProperties.FLAG_CONTENT_ENCODING):
        if flags & flag:
            start += 1 + encoded[start]
    end = start + 4 + int.from_bytes(encoded[start : start + 4])
    rest: int = flags & ~spec.BasicProperties.FLAG_HEADERS
    return rest.to_bytes(2) + encoded[2:start] + encoded[end:]
