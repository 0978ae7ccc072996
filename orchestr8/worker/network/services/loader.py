"""Keep the nft tables of Services in force: the first call loads them whole, later calls load only what changed.

Each load is one transaction, and there is at most one in ``LOAD_SECONDS_MIN``. The first change after a pause is loaded
at once; changes that come while the next load is due are loaded together. A call that changes nothing asks the kernel
whether anybody has changed rules since. Only then are our tables listed and repaired. Session affinity outlives a table
that an earlier run, or another version, has made.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any

import msgspec
import trio

from orchestr8.logs import get_logger
from orchestr8.worker.network import nft_table
from orchestr8.worker.network.base import NetworkFailed, NodeRoute, ProxyPort
from orchestr8.worker.network.commands import CommandRunner
from orchestr8.worker.network.nft_table import parse_table
from orchestr8.worker.network.pod_links import link_name
from orchestr8.worker.network.services import conntrack, ruleset

LOAD_SECONDS_MIN = 0.05
LIST_SECONDS = 300.0  # how often the tables are listed even if nobody seems to have changed rules


class DesiredServices(msgspec.Struct, frozen=True):
    """Hold what the rules are made from.

    ``local_addresses`` has an entry for each IP family of which the node has an address.
    """

    ports: tuple[ProxyPort, ...]
    routes: tuple[NodeRoute, ...]
    local_addresses: tuple[ruleset.LocalAddresses, ...]


class ServiceLoader:
    """Load the rules of Services."""

    def __init__(self, commands: CommandRunner) -> None:
        self._commands = commands
        self._lock = trio.Lock()
        self._desired: DesiredServices | None = None
        self._loaded: DesiredServices | None = None
        self._tables: dict[nft_table.Family, nft_table.NftTable] = {}  # the tables in force
        self._rules: dict[ruleset.LocalAddresses, ruleset.RulesByPort] = {}
        self._foreign_changes: int | None = None  # when the tables were last known to be right
        self._listed_at = -float("inf")
        self._earliest = -float("inf")

    async def load(self, desired: DesiredServices) -> None:
        """Put ``desired``, or the state that a later call desires, in force before returning."""
        self._desired = desired
        async with self._lock:
            await trio.sleep_until(max(self._earliest, trio.current_time()))
            desired = self._desired
            if desired == self._loaded:
                await self._restore()
                return
            self._earliest = trio.current_time() + LOAD_SECONDS_MIN
            rules: dict[ruleset.LocalAddresses, ruleset.RulesByPort] = {
                local: ruleset.port_rules(desired.ports, local, self._rules.get(local, {}))
                for local in desired.local_addresses
            }
            await self._put([ruleset.service_table(rules[local], local, desired.routes) for local in rules])
            self._rules = rules
            await self._remove_stale_conntrack_entries(desired)
            self._loaded = desired
            await self.route_loopback()

    async def route_loopback(self) -> None:
        """Let the links of pods with host ports carry what the node sends to 127.0.0.1, once the rules guard that."""
        ports = self._loaded.ports if self._loaded is not None else ()
        for uid in {port.pod_uid for port in ports if port.loopback_ip}:
            try:
                await trio.Path(f"/proc/sys/net/ipv4/conf/{link_name(uid)}/route_localnet").write_text("1")
            except FileNotFoundError:
                continue  # whoever makes the link calls this again
            except OSError as error:
                get_logger().warning("a host port cannot be reached at 127.0.0.1", pod_uid=uid, why=error.strerror)

    async def remove(self) -> None:
        async with self._lock:
            await self._commands.nft(nft_table.removal("ip") + nft_table.removal("ip6"))
            self._loaded, self._tables = None, {}

    async def _put(self, tables: list[nft_table.NftTable]) -> None:
        """Load only what changed. Load whole tables if the difference cannot be computed or the kernel refuses it."""
        for family in self._tables.keys() - {table.family for table in tables}:
            # The node has lost its address of this family.
            await self._commands.nft(nft_table.removal(family))
            del self._tables[family]
        changes = [nft_table.difference(self._tables[t.family], t) for t in tables if t.family in self._tables]
        if len(changes) == len(tables) and None not in changes:
            text = "".join(filter(None, changes))
            try:
                if text:
                    await self._commands.nft(text)
            except NetworkFailed as error:
                get_logger().warning("a change of rules was refused: all are loaded", why=error.message)
            else:
                self._tables = {table.family: table for table in tables}
                return
        await self._replace(tables)

    async def _replace(self, tables: list[nft_table.NftTable]) -> None:
        texts = [nft_table.replacement(table, await self._read_affinity(table)) for table in tables]
        foreign_changes = self._commands.foreign_rule_changes()
        await self._commands.nft("".join(texts))
        self._tables |= {table.family: table for table in tables}
        self._listed_at, self._foreign_changes = trio.current_time(), foreign_changes

    async def _restore(self) -> None:
        """Put back what somebody else has changed in our tables."""
        now = trio.current_time()
        foreign_changes = self._commands.foreign_rule_changes()
        unchanged = foreign_changes is not None and foreign_changes == self._foreign_changes
        if unchanged and now < self._listed_at + LIST_SECONDS:
            return
        self._listed_at = now
        for table in self._tables.values():
            text = await self._commands.list_nft_table(table.family, table.label, "-n", "-a")
            change = None if text is None else nft_table.difference(parse_table(text, table), table)
            if change == "":
                continue
            get_logger().warning("somebody changed our rules: they are put back", table=table.name)
            if change is None:
                await self._replace([table])
            else:
                await self._commands.nft(change)
        self._foreign_changes = foreign_changes if foreign_changes == self._commands.foreign_rule_changes() else None

    async def _remove_stale_conntrack_entries(self, desired: DesiredServices) -> None:
        """Remove conntrack entries whose backend is gone, also after a start."""
        before = self._loaded.ports if self._loaded is not None else ()
        for local in desired.local_addresses:
            udp = [port for port in desired.ports if port.protocol == "udp" and local.is_family_of(port)]
            if udp and udp != [port for port in before if port.protocol == "udp" and local.is_family_of(port)]:
                await conntrack.remove_stale(self._commands, udp, local.node_ip)

    async def _read_affinity(self, table: nft_table.NftTable) -> dict[str, tuple[str, ...]]:
        """Return the clients that are bound to a backend now, so that the new table keeps them."""
        sets = {name for name, each in table.sets.items() if each.dynamic}
        text = await self._commands.list_nft_table(table.family, table.label, "-j") if sets else None
        if text is None:
            return {}
        listed = [entry["set"] for entry in json.loads(text)["nftables"] if "set" in entry]
        return {each["name"]: tuple(_clients(each)) for each in listed if each["name"] in sets}


def _clients(listed: Mapping[str, Any]) -> Iterator[str]:
    """Yield the clients as text for nft. It prints an element's timeout only if it differs from that of the set."""
    for entry in listed.get("elem", ()):
        if isinstance(entry, dict) and "elem" in entry:
            element = entry["elem"]
            timeout = int(element.get("timeout") or listed.get("timeout") or 0)
            yield f"{element['val']} timeout {timeout}s expires {min(int(element.get('expires', 0)), timeout)}s"
