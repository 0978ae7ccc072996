"""A fake pod that responds with its name and the client's address, over TCP and UDP on port 8080.

Start it with ``python backend.py NAME``. It sends ``NAME CLIENT-ADDRESS`` to each TCP connection, then closes it, and
sends the same in reply to each datagram. It uses only the standard library, and starts before the namespace has a link.
"""

from __future__ import annotations

import socket
import socketserver
import sys
import threading


def seen(client: tuple[str, int]) -> str:
    """Return the client's address. One socket serves both families, so an IPv4 client appears in IPv6 notation."""
    return client[0].removeprefix("::ffff:")


class Tcp(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        self.request.sendall(f"{sys.argv[1]} {seen(self.client_address)}".encode())


class Udp(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        _, reply_socket = self.request
        reply_socket.sendto(f"{sys.argv[1]} {seen(self.client_address)}".encode(), self.client_address)


class TcpServer(socketserver.ThreadingTCPServer):
    address_family = socket.AF_INET6
    allow_reuse_address = True
    request_queue_size = 128


class UdpServer(socketserver.UDPServer):
    address_family = socket.AF_INET6


def main() -> None:
    tcp, udp = TcpServer(("::", 8080), Tcp), UdpServer(("::", 8080), Udp)
    threading.Thread(target=udp.serve_forever, daemon=True).start()
    print("listening", flush=True)
    tcp.serve_forever()


if __name__ == "__main__":
    main()
