"""Loads the nft tables for Services: in full the first time, and incrementally afterwards.

Each load is one transaction, and loads are at least ``LOAD_SECONDS_MIN`` apart. The first change after an idle period
is loaded immediately, and later ones are batched. A call without changes checks the kernel's ruleset generation, and
lists and repairs our tables only if another program has changed rules. Session affinity survives the replacement of a
table from an earlier run or version.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from ipaddress import ip_address
from typing import Any

import msgspec
import trio

from orchestr8.logs import get_logger
from orchestr8.worker.network import netfilter, nft_table
from orchestr8.worker.network.base import NetworkFailed, NodeRoute, ProxyPort, ServiceClient
from orchestr8.worker.network.commands import CommandRunner
from orchestr8.worker.network.nft_table import parse_table
from orchestr8.worker.network.pod_links import link_name
from orchestr8.worker.network.services import conntrack, ruleset

LOAD_SECONDS_MIN = 0.05
LIST_SECONDS = 300.0  # the tables are listed this often even if no change was detected


class DesiredServices(msgspec.Struct, frozen=True):
    """The inputs of the rules. ``local_addresses`` has an entry for each IP family in which the node has an address."""

    ports: tuple[ProxyPort, ...]
    routes: tuple[NodeRoute, ...]
    local_addresses: tuple[ruleset.LocalAddresses, ...]


class ServiceLoader:
    """Loads the Service rules."""

    def __init__(self, commands: CommandRunner) -> None:
        self._commands = commands
        self._lock = trio.Lock()
        self._desired: DesiredServices | None = None
        self._loaded: DesiredServices | None = None
        self._conntrack_ports: tuple[ProxyPort, ...] = ()  # the ports for which conntrack has no stale entries
        self._tables: dict[nft_table.Family, nft_table.NftTable] = {}  # the tables in effect
        self._rules: dict[ruleset.LocalAddresses, ruleset.RulesByPort] = {}
        self._foreign_changes: int | None = None  # counter value when the tables were last verified
        self._listed_at = -float("inf")
        self._earliest = -float("inf")

    async def load(self, desired: DesiredServices) -> None:
        """Apply ``desired``, or the state passed to a later call, before returning."""
        self._desired = desired
        async with self._lock:
            if trio.current_time() < self._earliest:
                await trio.sleep_until(self._earliest)
            desired = self._desired
            if desired == self._loaded:
                await self._restore()
                await self._remove_stale_conntrack_entries(desired)
                return
            self._earliest = trio.current_time() + LOAD_SECONDS_MIN
            rules: dict[ruleset.LocalAddresses, ruleset.RulesByPort] = {
                local: ruleset.port_rules(desired.ports, local, self._rules.get(local, {}))
                for local in desired.local_addresses
            }
            await self._apply_tables([ruleset.service_table(rules[local], local, desired.routes) for local in rules])
            self._rules, self._loaded = rules, desired
            await self.route_loopback()
            await self._remove_stale_conntrack_entries(desired)

    async def route_loopback(self) -> None:
        """Enable route_localnet on the links of pods with host ports. The guard rules must already be loaded."""
        ports = self._loaded.ports if self._loaded is not None else ()
        for uid in {port.pod_uid for port in ports if port.loopback_ip}:
            try:
                await trio.Path(f"/proc/sys/net/ipv4/conf/{link_name(uid)}/route_localnet").write_text("1")
            except FileNotFoundError:
                continue  # this is called again after the link is created
            except OSError as error:
                get_logger().warning("cannot make a host port reachable at 127.0.0.1", pod_uid=uid, why=error.strerror)

    def clients(self) -> list[ServiceClient]:
        return [
            ServiceClient(str(ip_address(key[: len(key) // 2])), str(ip_address(key[len(key) // 2 :])), is_waiting)
            for table in self._tables.values()
            for name, is_waiting in ((ruleset.CLIENTS, False), (ruleset.WAITING_CLIENTS, True))
            if name in table.sets
            for key in netfilter.set_keys(table.family, table.label, name)
        ]

    async def remove(self) -> None:
        async with self._lock:
            await self._commands.nft(nft_table.removal("ip") + nft_table.removal("ip6"))
            self._loaded, self._tables, self._conntrack_ports = None, {}, ()

    async def _apply_tables(self, tables: list[nft_table.NftTable]) -> None:
        """Load the changes. Fall back to replacing the tables if there is no valid diff or the kernel rejects it."""
        for family in self._tables.keys() - {table.family for table in tables}:
            # The node has lost its address in this family.
            await self._commands.nft(nft_table.removal(family))
            del self._tables[family]
        changes = [nft_table.difference(self._tables[t.family], t) for t in tables if t.family in self._tables]
        if len(changes) == len(tables) and None not in changes:
            text = "".join(filter(None, changes))
            try:
                if text:
                    await self._commands.nft(text)
            except NetworkFailed as error:
                get_logger().warning(
                    "incremental update of Service rules failed; reloading all rules", why=error.message
                )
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
        """Undo external changes to our tables."""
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
            get_logger().warning("Service rules were modified externally; restoring them", table=table.name)
            if change is None:
                await self._replace([table])
            else:
                await self._commands.nft(change)
        self._foreign_changes = foreign_changes if foreign_changes == self._commands.foreign_rule_changes() else None

    async def _remove_stale_conntrack_entries(self, desired: DesiredServices) -> None:
        """Remove conntrack entries whose backend is gone, including on the first load and after a failed attempt."""
        if desired.ports == self._conntrack_ports:
            return
        before, self._conntrack_ports = self._conntrack_ports, ()
        for local in desired.local_addresses:
            udp = [port for port in desired.ports if conntrack.carries_udp(port) and local.is_family_of(port)]
            if udp and udp != [port for port in before if conntrack.carries_udp(port) and local.is_family_of(port)]:
                await conntrack.remove_stale(self._commands, udp, local.node_ip)
        self._conntrack_ports = desired.ports

    async def _read_affinity(self, table: nft_table.NftTable) -> dict[str, tuple[str, ...]]:
        """Return the current session affinity entries, so that the new table can keep them."""
        sets = {name for name, each in table.sets.items() if each.dynamic} - {ruleset.CLIENTS, ruleset.WAITING_CLIENTS}
        text = await self._commands.list_nft_table(table.family, table.label, "-j") if sets else None
        if text is None:
            return {}
        listed = [entry["set"] for entry in json.loads(text)["nftables"] if "set" in entry]
        return {each["name"]: tuple(_clients(each)) for each in listed if each["name"] in sets}


def _clients(listed: Mapping[str, Any]) -> Iterator[str]:
    """Yield affinity entries in nft syntax. nft prints an element's timeout only if it differs from the set's."""
    for entry in listed.get("elem", ()):
        if isinstance(entry, dict) and "elem" in entry:
            element = entry["elem"]
            timeout = int(element.get("timeout") or listed.get("timeout") or 0)
            yield f"{element['val']} timeout {timeout}s expires {min(int(element.get('expires', 0)), timeout)}s"
