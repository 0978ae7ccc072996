"""The message about a closed port, and the decision whether that port is wrong."""

from __future__ import annotations

import pytest

from orchestr8.api.pods.closed_port import ClosedPort, describe_wait, without_ports


@pytest.mark.parametrize(
    ("closed", "served", "is_wrong"),
    [
        (ClosedPort(80), (), False),
        (ClosedPort(80, (3000,)), (), True),
        (ClosedPort(80, (5005, 9100, 41234), (3000,)), (), False),
        (ClosedPort(80, (9090,), exposed=(9090,)), (), True),
        (ClosedPort(80, (9090,)), (9090,), True),
        (ClosedPort(80, (3000,), exposed=(80, 3000)), (), False),
        (ClosedPort(80, (3000,), (80,)), (), False),
        (ClosedPort(80, (3000,)), (80,), False),
        (ClosedPort(80, (3000,), exposed=(3000,)), (80,), True),
        (ClosedPort(80, (9090,), exposed=(9090,)), (80,), False),
    ],
)
def test_a_port_is_wrong_only_if_nothing_speaks_for_it(closed, served, is_wrong):
    message = f"dial tcp 10.0.0.1:80: connection refused; {closed}"
    assert ClosedPort.parse(message) == closed and without_ports(message).endswith("refused")
    assert closed.is_wrong(served) == is_wrong


def test_only_a_probe_that_is_refused_counts_as_a_wait_for_its_port():
    refused = "dial tcp 10.1.2.3:443: Connection refused"
    assert describe_wait("Unhealthy", f"Readiness probe failed: {refused}") == "waiting for port 443"
    assert describe_wait("ErrImagePull", refused) == refused
    assert describe_wait("Unhealthy", "Readiness probe failed: 503") == "Readiness probe failed: 503"
