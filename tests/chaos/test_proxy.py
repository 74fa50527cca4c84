import contextlib
import os
import select
import socket
import threading

import pytest
from proxy import Proxy
from silence import ports_of

from tests.waiting import BOUND, until


@pytest.fixture
def echo():
    """The port of an echo server."""
    with socket.create_server(("127.0.0.1", 0)) as server:

        def answer(connection):
            with connection, contextlib.suppress(OSError):
                while data := _received(connection):
                    connection.sendall(data)

        def serve():
            while True:
                try:
                    connection, _ = server.accept()
                except OSError:
                    return
                threading.Thread(target=answer, args=(connection,), daemon=True).start()

        threading.Thread(target=serve, daemon=True).start()
        yield server.getsockname()[1]
        server.shutdown(socket.SHUT_RDWR)


def _received(connection):
    try:
        return connection.recv(100)
    except OSError:
        return b""


def test_a_connection_is_cut_after_a_number_of_bytes(echo):
    with Proxy(echo) as proxy, socket.create_connection(("127.0.0.1", proxy.port)) as connection:
        connection.sendall(b"before")
        assert connection.recv(100) == b"before"
        cutting = threading.Thread(target=proxy.cut, args=(9, None, 5.0))
        cutting.start()
        got = b""
        while cutting.is_alive():
            try:
                connection.sendall(b"abc")
            except OSError:
                break
            got += _received(connection)
        cutting.join()
        assert len(got) <= 9


def test_the_proxy_cuts_one_connection_and_leaves_the_others(echo):
    with Proxy(echo) as proxy, contextlib.ExitStack() as stack:
        connections = [stack.enter_context(socket.create_connection(("127.0.0.1", proxy.port))) for _ in range(3)]
        assert [answers(connection) for connection in connections] == [True] * 3
        assert proxy.cut(0, 0.5, 0.1) == 1
        assert sorted(answers(connection) for connection in connections) == [False, True, True]


@pytest.fixture
def wire():
    """A proxy, and a function that connects through it and returns the client's and the server's socket."""
    with socket.create_server(("127.0.0.1", 0)) as listener, contextlib.ExitStack() as stack:
        proxy = stack.enter_context(Proxy(listener.getsockname()[1]))

        def connect():
            client = stack.enter_context(socket.create_connection(("127.0.0.1", proxy.port), BOUND))
            server = stack.enter_context(listener.accept()[0])
            server.settimeout(BOUND)
            for source, target in ((client, server), (server, client)):
                source.sendall(b"hello")
                assert target.recv(100) == b"hello"
            return client, server

        yield proxy, connect


def port(connection):
    return connection.getsockname()[1]


def quiet(connection, connect):
    """Whether no byte and no close has arrived. A new connection first shows that the proxy has handled all earlier events."""
    connect()
    return not select.select([connection], [], [], 0)[0]


@pytest.mark.parametrize("close_server", [True, False])
def test_no_byte_and_no_close_reaches_the_client_of_a_silent_connection(wire, close_server):
    proxy, connect = wire
    client, server = connect()
    (connection,) = proxy.silence({port(client)}, None, close_server=close_server)
    if close_server:
        assert server.recv(100) == b""
    else:
        server.sendall(b"lost")
    server.close()
    assert quiet(client, connect)
    assert proxy.cut(0, None, 0.0) == 1  # only the new connection
    assert connection.used_at is None
    client.sendall(b"anyone?")
    until(lambda: connection.used_at, "the use")
    assert connection.closed_at is None
    client.shutdown(socket.SHUT_WR)
    until(lambda: connection.closed_at, "the close")
    assert quiet(client, connect)


def test_an_open_server_side_learns_nothing_of_the_client_until_a_reset(wire):
    proxy, connect = wire
    client, server = connect()
    (connection,) = proxy.silence({port(client)}, None, close_server=False)
    client.sendall(b"lost")
    client.close()
    until(lambda: connection.closed_at, "the close")
    assert quiet(server, connect)
    proxy.reset([connection])
    with pytest.raises(ConnectionResetError):
        server.recv(100)


def test_a_client_that_waits_for_an_answer_uses_its_silent_connection(wire):
    proxy, connect = wire
    client, server = connect()
    client.sendall(b"question")
    assert server.recv(100) == b"question"
    (connection,) = proxy.silence({port(client)}, None, close_server=False)
    assert connection.used_at


def test_the_proxy_silences_one_or_all_connections_of_a_process(wire):
    proxy, connect = wire
    ports = [port(connect()[0]) for _ in range(3)]
    assert ports_of(os.getpid(), proxy.port) == {*ports}
    assert ports_of(os.getppid(), proxy.port) == set()
    assert [connection.port for connection in proxy.silence(ports, 0.5, close_server=True)] == [ports[1]]
    client, server = connect()
    assert [connection.port for connection in proxy.silence(ports, None, close_server=True)] == [ports[0], ports[2]]
    client.sendall(b"still here")
    assert server.recv(100) == b"still here"


def answers(connection):
    with contextlib.suppress(OSError):
        connection.sendall(b"hello")
        return _received(connection) == b"hello"
    return False
