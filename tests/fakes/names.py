"""A fake of the node's DNS server, without sockets."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from orchestr8.worker.dns.base import DnsData


class FakeNames:
    """A DNS server that records the agent's updates and serves no queries."""

    def __init__(self) -> None:
        self.known: DnsData | None = None

    def update(self, known: DnsData) -> None:
        self.known = known

    async def run(self, resolv_conf: Callable[[], Awaitable[str]]) -> None:
        await resolv_conf()
