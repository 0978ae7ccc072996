"""Read the listening sockets of a process from the kernel."""

from __future__ import annotations

import os
import socket
import struct

import pytest

from orchestr8.util.listening_sockets import ListeningSocket, is_idle_server, listening_sockets


def test_listeners_are_found_among_connections():
    with socket.create_server(("127.0.0.1", 0)) as local, socket.create_server(("", 0)) as public:
        expected = {
            ListeningSocket(local.getsockname()[1], True, True),
            ListeningSocket(public.getsockname()[1], False),
        }
        with socket.create_connection(local.getsockname()) as client:
            found = listening_sockets(os.getpid())
            assert expected <= found and client.getsockname()[1] not in {each.port for each in found}
            with local.accept()[0]:
                assert ListeningSocket(local.getsockname()[1], True, False) in listening_sockets(os.getpid())
    assert listening_sockets(0) == set()


@pytest.mark.parametrize(("address", "is_idle"), [("127.0.0.1", True), ("192.0.2.1", False)])
def test_server_is_idle_without_clients_from_outside(monkeypatch, address, is_idle):
    local = f"{struct.unpack('=I', socket.inet_aton(address))[0]:08X}"
    listener, closed, outgoing = ("0A", "00000000", 80), ("06", local, 80), ("01", local, 40000)

    def is_idle_with(*rows):
        monkeypatch.setattr("orchestr8.util.listening_sockets._read_sockets", lambda *_: ((*row, 0) for row in rows))
        return is_idle_server(1)

    assert is_idle_with(listener, closed, outgoing) and not is_idle_with(outgoing)
    assert is_idle_with(listener, closed, ("01", local, 80)) == is_idle_with(listener, ("08", local, 80)) == is_idle
