"""A fake pod that serves ports 80 and 81 over TCP and UDP, and probes other pods on request.

Each input line is a JSON request, ``{"targets": [[address, port, "tcp"|"udp"], ...], "expected": N}``. The response
lists the indexes of the targets that replied. All targets are probed concurrently. The program waits for the expected
number of replies, and then for twice as long as the slowest took, to catch unexpected ones. It uses only the standard
library.
"""

from __future__ import annotations

import itertools
import json
import selectors
import socket
import sys
import threading
import time

PORTS = (80, 81)
_LONGEST_SECONDS = 20.0  # reached only if an expected reply is missing
_LINGER_SECONDS = 0.15
# Never reuse a source port, because its previous flow may still count as established.
_source_ports = itertools.count(1_024)
_AGAIN_SECONDS = 0.25  # UDP does not retransmit lost probes


def serve() -> selectors.DefaultSelector:
    """Open the dual-stack listening sockets. All are bound when this returns."""
    chosen = selectors.DefaultSelector()
    for port in PORTS:
        for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
            sock = socket.socket(socket.AF_INET6, kind)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            sock.bind(("::", port))
            if kind == socket.SOCK_STREAM:
                sock.listen(128)
            chosen.register(sock, selectors.EVENT_READ, kind)
    return chosen


def answer_all(chosen: selectors.DefaultSelector) -> None:
    while True:
        for key, _ in chosen.select():
            sock = key.fileobj
            assert isinstance(sock, socket.socket)
            if key.data == socket.SOCK_STREAM:
                sock.accept()[0].close()
            else:
                data, client = sock.recvfrom(100)
                sock.sendto(data, client)


def ask(targets: list[list[object]], expected: int) -> list[int]:
    chosen, answered, started = selectors.DefaultSelector(), set[int](), time.monotonic()
    for index, (address, port, protocol) in enumerate(targets):
        kind = socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM
        sock = socket.socket(socket.AF_INET6 if ":" in str(address) else socket.AF_INET, kind)
        sock.setblocking(False)
        sock.bind(("::" if ":" in str(address) else "0.0.0.0", next(_source_ports)))
        sock.connect_ex((str(address), int(str(port))))
        chosen.register(sock, selectors.EVENT_WRITE if protocol == "tcp" else selectors.EVENT_READ, index)
    last, sent, until = started, 0.0, started + _LONGEST_SECONDS
    while (now := time.monotonic()) < until:
        if now - sent > _AGAIN_SECONDS:
            sent = now
            for key in list(chosen.get_map().values()):
                if targets[key.data][2] == "udp" and key.data not in answered:
                    _quietly(lambda sock=key.fileobj: sock.send(b"x"))  # type: ignore[misc]
        if len(answered) >= expected:
            until = min(until, max(last, started) + max(_LINGER_SECONDS, 2 * (last - started)))
        for key, _ in chosen.select(max(0.0, min(until - now, _AGAIN_SECONDS))):
            sock = key.fileobj
            assert isinstance(sock, socket.socket)
            udp = targets[key.data][2] == "udp"
            good = (
                _quietly(lambda sock=sock: sock.recv(100))
                if udp
                else not sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
            )
            if good:
                answered.add(key.data)
                last = time.monotonic()
            if good or not udp:
                chosen.unregister(sock)
                sock.close()
    for key in list(chosen.get_map().values()):
        assert isinstance(key.fileobj, socket.socket)
        key.fileobj.close()
    return sorted(answered)


def _quietly(call: object) -> bool:
    try:
        call()  # type: ignore[operator]
    except OSError:
        return False
    return True


def main() -> None:
    threading.Thread(target=answer_all, args=(serve(),), daemon=True).start()
    print("listening", flush=True)
    for line in sys.stdin:
        request = json.loads(line)
        print(json.dumps(ask(request["targets"], request["expected"])), flush=True)


if __name__ == "__main__":
    main()
