"""Partitions between pairs of hosts, as nftables rules on the bridge that connects the VMs and the masters."""

from __future__ import annotations

import re
from collections.abc import Mapping

from tests.vm.qemu import Network, until

_TABLE = "bridge partitions"
_EMPTY_TABLE = f"""\
table {_TABLE}
delete table {_TABLE}
table {_TABLE} {{
  chain drops {{ type filter hook prerouting priority 0; }}
}}
"""


class Partitions:
    """The partitions of one network. The test itself, its checker and the registry stay reachable from every host."""

    def __init__(self, network: Network, addresses: Mapping[str, str]) -> None:
        self._network = network
        self._addresses = addresses
        self._pairs: set[frozenset[str]] = set()

    def cut(self, host: str, *others: str) -> None:
        """Drop all packets between ``host`` and each of the others, and wait until a packet has been dropped."""
        self._pairs |= {frozenset((host, other)) for other in others}
        self._apply()
        until("the partition drops a packet", self._count_dropped_packets)

    def join(self, host: str, *others: str) -> None:
        self._pairs -= {frozenset((host, other)) for other in others}
        self._apply()

    def heal(self) -> None:
        self._pairs.clear()
        self._apply()

    def _apply(self) -> None:
        pairs = [", ".join(self._addresses[host] for host in pair) for pair in self._pairs]
        rules = [f"add rule {_TABLE} drops ip saddr {{ {pair} }} ip daddr {{ {pair} }} counter drop" for pair in pairs]
        self._network.run("nft", "-f", "-", input=_EMPTY_TABLE + "\n".join(rules))

    def _count_dropped_packets(self) -> int:
        listing = self._network.run("nft", "list", "table", *_TABLE.split()).stdout
        return sum(map(int, re.findall(r"packets (\d+)", listing)))
