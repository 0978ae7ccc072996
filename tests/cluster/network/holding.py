"""Holds TCP connections open, using only the standard library.

It accepts connections on port 8082 in both families. Each line of input gets a line of output: ``open NAME ADDRESS
PORT`` connects, ``dial`` only starts to, ``send NAME`` writes a byte, and ``show`` describes every connection. An
accepted one is named after its client's port.
"""

from __future__ import annotations

import json
import select
import socket
import sys

_STATES = {1: "open", 2: "connecting", 7: "failed", 8: "closed by the peer"}

if __name__ == "__main__":
    listener = socket.create_server(("::", 8082), family=socket.AF_INET6, dualstack_ipv6=True)
    connections = {}
    for verb, *arguments in map(str.split, sys.stdin):
        while select.select([listener], [], [], 0)[0]:
            accepted, peer = listener.accept()
            connections[str(peer[1])] = accepted
        if verb in ("open", "dial"):
            name, address, port = arguments
            connections[name] = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET)
            connections[name].settimeout(20 if verb == "open" else 0)
            connections[name].connect_ex((address, int(port)))
        elif verb == "send":
            connections[arguments[0]].send(b"?")
        infos = {name: each.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 8) for name, each in connections.items()}
        print(json.dumps({name: (_STATES[info[0]], info[2]) for name, info in infos.items()}), flush=True)
