"""Minimal HTTP server, so that the network path dominates the timings: ``python http_server.py PORT...``.

A single process uses epoll to send a fixed response, and closes the connection if the client requests it. It needs only
the standard library.
"""

from __future__ import annotations

import select
import socket
import sys

_BODY = b"ok\n"
_ANSWER = b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n" + _BODY
_LAST = b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\nConnection: close\r\n\r\n" + _BODY


def main(ports: list[int]) -> None:
    listeners: dict[int, socket.socket] = {}
    poll = select.epoll()
    for port in ports:
        listener = socket.create_server(("", port), backlog=1024)
        listener.setblocking(False)
        listeners[listener.fileno()] = listener
        poll.register(listener.fileno(), select.EPOLLIN)
    clients: dict[int, socket.socket] = {}
    print("listening", flush=True)
    while True:
        for number, _ in poll.poll():
            if number in listeners:
                client, _ = listeners[number].accept()
                client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                clients[client.fileno()] = client
                poll.register(client.fileno(), select.EPOLLIN)
                continue
            client = clients[number]
            try:
                request = client.recv(4096)
                close = not request or b"Connection: close" in request
                if request:
                    client.send(_LAST if close else _ANSWER)
            except OSError:
                close = True
            if close:
                poll.unregister(number)
                clients.pop(number).close()


if __name__ == "__main__":
    main([int(port) for port in sys.argv[1:]])
