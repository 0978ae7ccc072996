"""Loads the nft table for network policies: in full the first time, and incrementally afterwards.

Every load is one transaction. The table of an earlier run stays until the new one replaces it, so there is no gap in
enforcement. Loading the same policies again restores rules that another program has flushed.
"""

from __future__ import annotations

import msgspec
import trio

from orchestr8.api.network.allowed_traffic import PodPolicies
from orchestr8.logs import get_logger
from orchestr8.worker.network import nft_table
from orchestr8.worker.network.base import NetworkFailed
from orchestr8.worker.network.commands import CommandRunner
from orchestr8.worker.network.nft_table import parse_table
from orchestr8.worker.network.policy.ruleset import NAME, TEMPORARY_NAME, policy_table


def replacements(desired: nft_table.NftTable) -> tuple[str, str, str]:
    """Return the three steps that replace the table. Run them in order, and run the last even if the second fails.

    During a table swap, a packet can miss both the new table and the old one. A copy of the rules under a temporary
    name covers that window.
    """
    temporary = msgspec.structs.replace(desired, label=TEMPORARY_NAME)
    return nft_table.replacement(temporary), nft_table.replacement(desired), nft_table.removal("inet", TEMPORARY_NAME)


class PolicyLoader:
    """Loads the network policy rules."""

    def __init__(self, commands: CommandRunner) -> None:
        self._commands = commands
        self._lock = trio.Lock()
        self._loaded: nft_table.NftTable | None = None
        self._foreign_changes: int | None = None  # counter value when the rules were last verified

    async def load(self, policies: PodPolicies) -> None:
        """Apply the policies before returning. On NetworkFailed, the previous policies are still in effect."""
        async with self._lock:
            desired = policy_table(policies)
            change = None if self._loaded is None else nft_table.difference(self._loaded, desired)
            if change == "":
                await self._restore(desired)
                return
            if change is not None:
                try:
                    await self._commands.nft(change)
                except NetworkFailed as error:
                    get_logger().warning(
                        "incremental update of network policy rules failed; reloading all rules", why=error.message
                    )
                else:
                    self._loaded = desired
                    return
            await self._replace(desired)

    async def remove(self) -> None:
        async with self._lock:
            await self._commands.nft(nft_table.removal("inet", NAME) + nft_table.removal("inet", TEMPORARY_NAME))
            self._loaded = None

    async def _restore(self, desired: nft_table.NftTable) -> None:
        """Restore the rules if another program has changed them."""
        foreign_changes = self._commands.foreign_rule_changes()
        if foreign_changes is not None and foreign_changes == self._foreign_changes:
            return
        text = await self._commands.list_nft_table("inet", NAME, "-n", "-a")
        change = nft_table.difference(parse_table(text or "", desired), desired)
        if change != "":
            get_logger().warning("network policy rules were modified externally; restoring them")
            await self._replace(desired)
        self._foreign_changes = foreign_changes

    async def _replace(self, desired: nft_table.NftTable) -> None:
        temporary, replacement, removal = replacements(desired)
        foreign_changes = self._commands.foreign_rule_changes()
        await self._commands.nft(temporary)
        try:
            await self._commands.nft(replacement)
        finally:
            await self._commands.nft(removal)
        self._loaded, self._foreign_changes = desired, foreign_changes
