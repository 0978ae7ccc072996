"""Hollow nodes: ``python -m tests.bench.hollow PKI_DIRECTORY COUNT MASTER,MASTER,... [--follow]``.

Each node has its own certificate and connection, registers, and sends heartbeats. With ``--follow`` it also streams its
assignments like a real worker. The nodes run no pods and report no pod status. PKI_DIRECTORY holds the cluster's CA
and its key. The program prints ``ready`` when all nodes are registered, and exits at EOF on stdin.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import os
import sys
from pathlib import Path

import trio

from orchestr8 import limits
from orchestr8.api.cluster.node import Node, NodeAddress, NodeCondition, NodeStatus, NodeSystemInfo
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.errors import Unavailable
from orchestr8.pki import ca, certificates, files, tls_contexts
from orchestr8.rpc.connection import RpcConnection, connect
from orchestr8.rpc.network import TlsNetwork

_AT_ONCE = 8
LABEL = "hollow"


def node(name: str, number: int) -> Node:
    size = {"cpu": "32", "memory": "64Gi", "ephemeral-storage": "100Gi", "pods": "110"}
    address = NodeAddress(type="InternalIP", address=f"10.200.{number // 250}.{number % 250 + 1}")
    return Node(
        metadata=ObjectMeta(name=name, labels={LABEL: "yes"}),
        status=NodeStatus(
            addresses=(address,),
            capacity=size,
            allocatable=size,
            conditions=(NodeCondition(type="Ready", status="True", reason="KubeletReady"),),
            node_info=NodeSystemInfo(operating_system="linux", architecture="amd64", kubelet_version="hollow"),
        ),
    )


async def main(authority: ca.Authority, count: int, masters: list[str], follow: bool) -> None:
    starting = trio.CapacityLimiter(_AT_ONCE)
    async with trio.open_nursery() as nursery:
        async with trio.open_nursery() as registering:
            for number in range(count):
                registering.start_soon(_start, nursery, starting, authority, number, masters, follow)
        print("ready", flush=True)
        async with trio.lowlevel.FdStream(os.dup(0)) as orders:
            async for _ in orders:
                pass
        nursery.cancel_scope.cancel()


async def _start(
    nursery: trio.Nursery,
    starting: trio.CapacityLimiter,
    authority: ca.Authority,
    number: int,
    masters: list[str],
    follow: bool,
) -> None:
    async with starting:
        await nursery.start(_live, authority, number, masters[number % len(masters)], follow)


async def _live(
    authority: ca.Authority, number: int, master: str, follow: bool, *, task_status: trio.TaskStatus[None]
) -> None:
    name = f"hollow-{number:03}"
    key = ca.new_key()
    certificate = certificates.issue(authority, key.public_key(), certificates.node(name), dt.datetime.now(dt.UTC))
    identity = files.TlsIdentity(authority.certificate_pem, certificate, ca.key_to_pem(key))
    network = TlsNetwork(client=tls_contexts.rpc_client(identity.ca_pem, identity))
    async with connect(network, master) as connection, trio.open_nursery() as nursery:
        await connection.call("node.register", {"node": codec.encode(node(name, number))})
        task_status.started()
        if follow:
            nursery.start_soon(_follow, connection)
        for sequence in range(1, sys.maxsize):
            # A master that has just started rejects heartbeats until it has reached the other masters.
            with contextlib.suppress(Unavailable):
                await connection.call("node.heartbeat", {"boot_id": name, "sequence": sequence})
            await trio.sleep(limits.HEARTBEAT_SECONDS)


async def _follow(connection: RpcConnection) -> None:
    async with connection.stream("node.assignments", {"revision": 0}) as stream:
        async for _ in stream:
            pass


if __name__ == "__main__":
    directory, wanted, addresses, *options = sys.argv[1:]
    loaded_authority = files.load_authority(Path(directory))
    if loaded_authority is None:
        sys.exit(f"{directory} holds no CA")
    trio.run(main, loaded_authority, int(wanted), addresses.split(","), "--follow" in options)
