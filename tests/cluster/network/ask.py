"""A client that prints each response or error: ``python ask.py tcp|udp ADDRESS PORT COUNT SOURCE-PORT SECONDS``.

With a non-zero source port, all UDP requests form one flow. SECONDS is the timeout for the response, which needs the
server to get CPU time. The timeout for connecting is always short, because the kernel accepts connections. It uses only
the standard library.
"""

from __future__ import annotations

import socket
import sys


def ask(protocol: str, address: str, port: int, source_port: int, reply_seconds: float) -> str:
    kind = socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM
    with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind) as client:
        client.settimeout(2)
        if source_port:
            client.bind(("::" if ":" in address else "0.0.0.0", source_port))
        try:
            client.connect((address, port))
            client.settimeout(reply_seconds)
            if protocol == "udp":
                client.send(b"who?")
            return client.recv(200).decode()
        except TimeoutError:
            return "no answer"
        except OSError as error:
            return f"error {error.strerror}"


if __name__ == "__main__":
    for _ in range(int(sys.argv[4])):
        print(ask(sys.argv[1], sys.argv[2], int(sys.argv[3]), int(sys.argv[5]), float(sys.argv[6])), flush=True)
