"""Ends this node's TCP connections with pods that have died without closing them.

Every connection of a pod passes the host's connection tracking, which also knows the pod behind a Service's address.
The socket at the living end is aborted, because an idle or backed-off one would not send a packet that could be reset.
"""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Iterator, Mapping

import trio

from orchestr8.worker.network.base import NetworkFailed
from orchestr8.worker.network.commands import CommandRunner
from orchestr8.worker.network.netns import OWN_NETNS, create_socket
from orchestr8.worker.network.services import conntrack
from orchestr8.worker.network.socket_abort import NETLINK_SOCK_DIAG, SocketEnds, abort_if_silent

_OPEN_STATES = ("ESTABLISHED", "SYN_SENT")  # most entries of a busy node are in TIME_WAIT

_Aborts = dict[str, list[tuple[SocketEnds, float | None]]]  # by namespace


async def reset_connections(
    commands: CommandRunner, dead: Mapping[str, float | None], namespaces: Mapping[str, str]
) -> bool:
    """Implement ``PodNetwork.reset_connections``."""
    began, aborts, translated = trio.current_time(), _Aborts(), set[str]()
    for family in {conntrack.family_of(address) for address in dead}:
        for state in _OPEN_STATES:
            listed = await commands.run("conntrack", "-L", "-f", family, "-p", "tcp", "--state", state)
            for pod_ip, ends in await trio.to_thread.run_sync(list, _living_ends(listed, dead)):
                aborts.setdefault(namespaces.get(ends.local_ip, OWN_NETNS), []).append((ends, dead[pod_ip]))
                if dead[pod_ip] is None and ends.peer_ip != pod_ip:
                    translated.add(pod_ip)
    try:
        for netns, sockets in aborts.items():
            await trio.to_thread.run_sync(_abort, netns, sockets, trio.current_time() - began)
    except OSError as error:
        raise NetworkFailed(f"cannot abort a socket, which needs CONFIG_INET_DIAG_DESTROY: {error.strerror}") from error
    finally:
        # A client outside the cluster has no socket here. Its next packet now reaches a pod that resets it.
        for pod_ip in translated:
            await conntrack.delete(commands, "-f", conntrack.family_of(pod_ip), "-p", "tcp", "--reply-src", pod_ip)
    return bool(aborts)


def _living_ends(listed: str, dead: Mapping[str, object]) -> Iterator[tuple[str, SocketEnds]]:
    """Yield each dead pod with the other end of one of its connections, be that the client or the server."""
    for client, server in conntrack.parse_directions(listed):
        if server.local_ip in dead:
            yield server.local_ip, client
        if client.local_ip in dead:
            yield client.local_ip, server


def _abort(netns: str, sockets: list[tuple[SocketEnds, float | None]], later_seconds: float) -> None:
    with (
        contextlib.suppress(FileNotFoundError, ProcessLookupError),  # this pod has ended too
        create_socket(netns, socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG) as netlink,
    ):
        for ends, seconds in sockets:
            abort_if_silent(netlink, ends, 0 if seconds is None else seconds + later_seconds)
