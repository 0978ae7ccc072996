"""TCP prober: ``python -m tests.bench.node.rules_prober ADDRESS PORT``.

It opens new connections in a loop until SIGTERM. It then prints the start time (monotonic seconds) and the backend name
of each connection that reached a different backend than the previous one.
"""

from __future__ import annotations

import signal
import socket
import sys
import time


def main(address: str, port: int) -> None:
    changes: list[tuple[float, str]] = []
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("".join(f"{at:.6f} {name}\n" for at, name in changes)))
    while True:
        time.sleep(0.001)  # avoid running out of ephemeral ports
        with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as client:
            client.settimeout(0.2)
            sent = time.monotonic()
            try:
                client.connect((address, port))
                name = client.recv(200).decode().split()[0]
            except OSError:
                continue
            if not changes or changes[-1][1] != name:
                changes.append((sent, name))


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
