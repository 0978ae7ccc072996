"""Tests of the official Python client's channel-based port forwarding."""

# The client's type hints are looser than what the API guarantees.
# mypy: disable-error-code="no-untyped-call"

from __future__ import annotations

import threading
from collections.abc import Iterator
from typing import Any

import pytest
from kubernetes import client, config
from kubernetes.stream import portforward

from tests.cluster.clients.programs import Program
from tests.support.cluster.streams.port_forward import start


@pytest.fixture
def api(kubectl: Program) -> Iterator[Any]:
    with config.new_client_from_config(str(kubectl.kubeconfig)) as api_client:
        yield api_client


def test_python_client_forwards_to_the_pod_localhost(api: Any, kubectl: Program) -> None:
    start(kubectl)
    core = client.CoreV1Api(api)
    threads = set(threading.enumerate())
    forward = portforward(core.connect_get_namespaced_pod_portforward, "p", kubectl.namespace, ports="9090")
    channel = forward.socket(9090)
    channel.setblocking(True)
    channel.sendall(b"GET /index.html HTTP/1.0\r\n\r\n")
    answer = b""
    while piece := channel.recv(1024):
        answer += piece
    channel.close()
    # The client leaves its socket open after the server closes the stream.
    for thread in set(threading.enumerate()) - threads:
        thread.join(30)
    forward.websocket.shutdown()
    assert answer.endswith(b"\r\n\r\nhello\n")
    assert forward.error(9090) is None
