"""A header that pika cannot decode costs a message only its headers."""

import struct

import pytest
from pika import frame, spec
from rota.sched.broker.rabbitmq.wire import tolerate_odd_headers

ODD = {
    "an unknown type": b"?",
    "deep nesting": b"".join(b"A" + (5 * n).to_bytes(4) for n in range(3000, -1, -1)),
}


@pytest.mark.parametrize("value", ODD.values(), ids=ODD)
def test_the_other_properties_stay(value):
    tolerate_odd_headers()
    properties = spec.BasicProperties("text/x", "gzip", {}, message_id="m1", type="job.submit").encode()
    table = b"\x01h" + value
    encoded = b"".join(properties).replace(bytes(4), len(table).to_bytes(4) + table, 1)
    header = struct.pack(">HHQ", spec.BasicProperties.INDEX, 0, 0) + encoded
    _, decoded = frame.decode_frame(struct.pack(">BHL", spec.FRAME_HEADER, 1, len(header)) + header + b"\xce")
    found = decoded.properties
    assert (found.content_encoding, found.headers, found.message_id, found.type) == ("gzip", None, "m1", "job.submit")
