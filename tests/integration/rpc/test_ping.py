"""Tests of host reachability checks, on loopback and from a network namespace without links."""

from __future__ import annotations

import subprocess
import sys

import pytest

from orchestr8.api.cluster.node import Node, NodeAddress, NodeStatus
from orchestr8.rpc.ping import is_reachable, reachable_address

ALONE = """
import resource, trio
from orchestr8.rpc.ping import is_reachable
async def twice():
    unreachable = await is_reachable("192.0.2.1")
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, 0))
    print(unreachable, await is_reachable("127.0.0.1"))
trio.run(twice)
"""


@pytest.mark.parametrize("ip", ["127.0.0.1", "::1"])
async def test_loopback_is_reachable(ip: str) -> None:
    assert await is_reachable(ip)


@pytest.mark.parametrize(
    ("reported", "ip"),
    [
        (["10.0.0.5"], "10.0.0.5"),
        (["fd00::0005", "10.0.0.5"], "fd00::5"),
        (["169.254.169.254", "127.0.0.1", "::1", "host.example.com"], ""),
    ],
)
def test_node_is_never_probed_at_a_loopback_or_link_local_address(reported: list[str], ip: str) -> None:
    """An address that a node reports must not point other hosts at their own services or at cloud metadata."""
    addresses = tuple(NodeAddress(type="InternalIP", address=each) for each in reported)
    outside = NodeAddress(type="ExternalIP", address="192.0.2.9")
    assert reachable_address(Node(status=NodeStatus(addresses=(outside, *addresses)))) == ip


def test_unroutable_host_or_socket_failure_counts_as_unreachable() -> None:
    """Probe from a network namespace without links, the second time without being able to open a socket."""
    done = subprocess.run(["unshare", "--net", sys.executable, "-c", ALONE], capture_output=True, text=True, check=True)
    assert done.stdout == "False False\n"
