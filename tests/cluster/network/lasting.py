"""A server and a client for long-lived TCP connections, using only the standard library.

``python lasting.py answer NAME`` responds to every line on port 8081 with NAME.

``python lasting.py ask ADDRESS PORT COUNT`` opens COUNT connections. For every line of input, it prints the response on
each connection.
"""

from __future__ import annotations

import socket
import socketserver
import sys


class Answering(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        for _ in self.rfile:
            self.wfile.write(sys.argv[2].encode())


if __name__ == "__main__":
    if sys.argv[1] == "answer":
        socketserver.ThreadingTCPServer.request_queue_size = 128
        server = socketserver.ThreadingTCPServer(("0.0.0.0", 8081), Answering)
        print("listening", flush=True)
        server.serve_forever()
    connections = [socket.create_connection((sys.argv[2], int(sys.argv[3])), 10) for _ in range(int(sys.argv[4]))]
    for _ in sys.stdin:
        for connection in connections:
            connection.sendall(b"who?\n")
        print(*(connection.recv(200).decode() for connection in connections), flush=True)
