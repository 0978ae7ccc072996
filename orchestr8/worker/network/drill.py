"""The network of a drill's host, which the nft table ``inet o8drill`` closes.

The table is loaded before the worker starts any pod, and names no pod or namespace, so it has no gap that a
NetworkPolicy would have. The host's own programs keep the web's ports, because the target and the registries may
redirect to any address. The master does not use them (outbound/drill.py), and the proxy cannot.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path

import trio

from orchestr8.api.cluster.ingress_settings import DRILL_PROXY_GROUP
from orchestr8.config import MasterSection
from orchestr8.logs import get_logger
from orchestr8.outbound.drill import DrillHost
from orchestr8.worker.network import nft_table
from orchestr8.worker.network.base import ExternalTraffic, NetworkFailed
from orchestr8.worker.network.kernel import DRILL_TABLE, KernelNetwork
from orchestr8.worker.network.nft_table import NftChain, NftTable
from orchestr8.worker.network.pod_links import GATEWAY

_CHECK_SECONDS = 0.5
_REPLIES = "ct direction reply accept"
_NEIGHBOURS = "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept"
_REFUSE = "goto refuse"


def drill_table(drill: DrillHost) -> NftTable:
    """Pure."""
    forward = (_REPLIES, 'oifname "o8*" accept', f'iifname "o8*" {_REFUSE}')
    from_pods = (
        *('iifname != "o8*" accept', _REPLIES, _NEIGHBOURS),
        f"ip daddr {GATEWAY} meta l4proto {{ tcp, udp }} th dport 53 accept",
        f"tcp dport {MasterSection().api_port} accept",
        _REFUSE,
    )
    output = (
        *('oifname "lo" accept', 'oifname "o8*" accept', _REPLIES, _NEIGHBOURS),
        "ct status dnat accept",
        f"meta skgid {DRILL_PROXY_GROUP} {_REFUSE}",
        *(f"{each} tcp dport {_set(drill.target_ports)} accept" for each in _destinations(drill.target_addresses)),
        *(f"{each} {_REFUSE}" for each in _destinations(drill.production)),
        f"tcp dport != {_set(drill.open_ports)} {_REFUSE}",
    )
    # Only this hook knows the link to a Service's endpoint. Production's pods have addresses of the same range.
    leaving = (
        *('oifname "lo" accept', 'oifname "o8*" accept', _REPLIES, "ct status dnat drop"),
        *(f"{each} drop" for each in _destinations(drill.own_networks)),
    )
    hooked = {"forward": forward, "input": from_pods, "output": output, "postrouting": leaving}
    chains = {
        f"c_{hook}": NftChain(rules, f"type filter hook {hook} priority filter + 8") for hook, rules in hooked.items()
    }
    refuse = NftChain(("meta l4proto tcp reject with tcp reset", "drop"))
    return NftTable("inet", {"refuse": refuse, **chains}, {}, DRILL_TABLE)


def _destinations(addresses: Iterable[str]) -> Iterator[str]:
    """Yield one match for each, because nft may reject a set whose ranges overlap."""
    return (f"{'ip6' if ':' in each else 'ip'} daddr {each}" for each in addresses)


def _set(ports: Iterable[int]) -> str:
    return f"{{ {', '.join(map(str, ports))} }}"


class DrillNetwork(KernelNetwork):
    def __init__(self, state_dir: Path, wireguard_program: str, drill: DrillHost) -> None:
        super().__init__(state_dir, wireguard_program)
        self._table = drill_table(drill)

    async def close_host(self) -> None:
        """Raises NetworkFailed. Call this before anything else."""
        await self._commands.nft(nft_table.replacement(self._table))

    async def serve_external_traffic(self, external_traffic: ExternalTraffic) -> None:
        """Announce no address, because no table sees those frames. Restore the table if another program changes it."""
        verified = None
        while True:
            if (changes := self._commands.foreign_rule_changes()) is None or changes != verified:
                try:
                    listed = await self._commands.list_nft_table("inet", DRILL_TABLE, "-n", "-a")
                    if nft_table.difference(nft_table.parse_table(listed or "", self._table), self._table) != "":
                        get_logger().warning("the rules that close the drill were modified externally; restoring them")
                        await self._commands.nft(nft_table.replacement(self._table))
                    verified = changes
                except NetworkFailed as error:
                    get_logger().warning("cannot check the rules that close the drill", why=error.message)
            await trio.sleep(_CHECK_SECONDS)
