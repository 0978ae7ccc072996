"""Read the listening sockets of a process from the kernel."""

from __future__ import annotations

import os
import socket

from orchestr8.util.listening_sockets import ListeningSocket, listening_sockets


def test_listeners_are_found_among_connections():
    with socket.create_server(("127.0.0.1", 0)) as local, socket.create_server(("", 0)) as public:
        expected = {ListeningSocket(local.getsockname()[1], True), ListeningSocket(public.getsockname()[1], False)}
        with socket.create_connection(local.getsockname()) as client:
            found = listening_sockets(os.getpid())
            assert expected <= found and client.getsockname()[1] not in {each.port for each in found}
    assert listening_sockets(0) == set()
