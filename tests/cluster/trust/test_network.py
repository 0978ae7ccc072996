"""Tests that the network between the hosts can neither read nor modify control traffic."""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import RPC_PORT, Cluster
from tests.cluster.lab import Host
from tests.cluster.lab.inside import Inside
from tests.cluster.lab.segment import PREFIX
from tests.cluster.manifests import config_map, container, pod
from tests.cluster.space import Space
from tests.cluster.trust.attempts import encoded, marker
from tests.cluster.volumes.objects import output

_ETH_P_ALL, _SO_RCVBUFFORCE, _SOL_PACKET, _PACKET_STATISTICS = 3, 33, 263, 6  # packet(7), socket(7)
_CAPTURE_BYTES = 256 * 1024 * 1024
_ORIGINAL, _FORGED = "a" * 4000, "bbbb"


@contextmanager
def captured(cluster: Cluster) -> Iterator[bytearray]:
    """Capture every frame on the lab's segment. The result is filled in when the block ends."""
    frames = bytearray()
    with cluster.inside(socket.socket, socket.AF_PACKET, socket.SOCK_RAW, socket.htons(_ETH_P_ALL)) as wire:
        wire.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _CAPTURE_BYTES)
        yield frames
        count, dropped = struct.unpack("II", wire.getsockopt(_SOL_PACKET, _PACKET_STATISTICS, 8))
        assert not dropped, "the capture is incomplete"
        for _ in range(count):
            frames += wire.recv(1 << 17)


def send_in_plaintext(cluster: Cluster, host: Host, text: str) -> str:
    """Send text from the RPC port of the segment to a host, without TLS, and return what arrives."""
    address = (f"{PREFIX}.1", RPC_PORT)
    with cluster.inside(socket.create_server, address) as server, Inside(host.netns) as on_host:
        with on_host(socket.create_connection, address, 30) as receiver, receiver.makefile() as received:
            with server.accept()[0] as sender:
                sender.sendall(text.encode())
            return received.read()


@pytest.mark.cannot("read control traffic")
def test_no_frame_reveals_an_object_or_a_log(cluster: Cluster, here: Space) -> None:
    """The marker passes from a client to a master, through Raft, to a worker, and back to the client as a log."""
    main = container("echo $value", envFrom=[{"configMapRef": {"name": "sniffed"}}])
    with captured(cluster) as frames:
        here.create(config_map("sniffed", value=marker("control")), pod("sniffed", main, restartPolicy="Never"))
        assert output(cluster, here, "sniffed") == [marker("control")]
        send_in_plaintext(cluster, cluster.workers[0], marker("plaintext"))
    assert marker("plaintext").encode() in frames
    assert marker("control").encode() not in frames


@pytest.mark.cannot("modify control traffic")
def test_worker_rejects_modified_assignments(cluster: Cluster, here: Space) -> None:
    def mounted_value() -> str:
        return cluster.kubectl("exec", "-n", here.name, "on-w2", "--", "cat", "/secret/large", check=False)

    w2, log = cluster.lab["w2"], cluster.lab.directory / "w2-worker.log"
    earlier = len(log.read_bytes())
    # Overwrite four bytes in the payload of every large packet from an RPC port. Heartbeats are smaller.
    cluster.lab.fault("w2", f"tcp sport {RPC_PORT} ip length > 1200 @th,{1000 * 8},32 set 0x{_FORGED.encode().hex()}")
    assert _FORGED in send_in_plaintext(cluster, w2, _ORIGINAL)

    here.patch("Secret", "on-w2", {"data": {"large": encoded(_ORIGINAL)}})
    until("w2 detects the forgery", lambda: log.read_bytes()[earlier:], holds=lambda text: b"BAD_RECORD_MAC" in text)
    cluster.lab.heal()
    assert until("w2 receives the Secret", mounted_value, holds=bool, seconds=60) == _ORIGINAL
