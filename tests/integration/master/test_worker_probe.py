"""The probe of a worker's kubelet port, on a real socket."""

from __future__ import annotations

import socket

from orchestr8.api.cluster.node import DaemonEndpoint, Node, NodeDaemonEndpoints, NodeStatus
from orchestr8.api.meta import ObjectMeta
from orchestr8.master.nodes.host_probes import is_worker_listening


async def test_port_of_a_stalled_worker_counts_and_a_closed_one_does_not(monkeypatch):
    monkeypatch.setattr("orchestr8.doctor.ports.reachable_address", lambda node: "127.0.0.1")
    monkeypatch.setattr("orchestr8.limits.PING_SECONDS", 60)
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        endpoints = NodeDaemonEndpoints(kubelet_endpoint=DaemonEndpoint(port=listener.getsockname()[1]))
        node = Node(metadata=ObjectMeta(name="w1"), status=NodeStatus(daemon_endpoints=endpoints))
        assert not await is_worker_listening(node)
        listener.listen()  # nothing ever accepts the connection
        assert await is_worker_listening(node)
