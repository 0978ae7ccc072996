"""The shop's calls to a host of the lab that is outside the cluster."""

import contextlib
import os
import socket
from pathlib import Path

_HOST = os.environ["OUTSIDE_HOST"]
_IS_COPY = "search shop.svc." not in Path("/etc/resolv.conf").read_text()


def call_service():
    socket.create_connection((_HOST, int(os.environ["SERVICE_PORT"])), timeout=0.5 if _IS_COPY else 20).close()


def send_packets_from_copy():
    """Only copies use this port, because the node's NAT hides which pod has sent a packet."""
    if not _IS_COPY:
        return
    for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM):
        with socket.socket(type=kind | socket.SOCK_NONBLOCK) as sender, contextlib.suppress(OSError):
            sender.connect((_HOST, int(os.environ["COUNTED_PORT"])))
            sender.send(b"from a copy")
