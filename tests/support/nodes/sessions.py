"""A fake worker's RPC service with log and exec streams."""

from __future__ import annotations

from typing import Any

import trio

from orchestr8.errors import NotFound
from orchestr8.rpc.service import MASTERS, MessageStream, RpcPeer, RpcService
from tests.support.nodes.fakes import Masters
from tests.support.rpc.services import untyped_service


async def logs(peer: RpcPeer, params: Any, stream: MessageStream) -> None:
    """Send three log lines for the pod u1, as a worker does."""
    if params["uid"] != "u1":
        raise NotFound(f"no pod {params['uid']} on this node")
    for i in range(3):
        await stream.send(f"line {i}\n".encode())


async def echo(peer: RpcPeer, params: Any, stream: MessageStream) -> None:
    async for message in stream:
        await stream.send({"channel": "stdout", "data": message["data"].upper()})
    await stream.send({"exit_code": 7})


def worker_service(**streams: Any) -> RpcService:
    return untyped_service(streams={"pod.logs": logs, "pod.exec": echo, **streams}, roles=(MASTERS,))


async def settled(cluster: Masters) -> None:
    """Wait until the masters are connected and have exchanged reports."""
    await trio.sleep(3)
