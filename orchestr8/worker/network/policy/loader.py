"""Keep the nft table of policies in force: the first call loads it whole, later calls load only what changed.

Every load is one transaction. The table of an earlier run stays until the new one replaces it, so there is no moment
without rules. Another call with the same policies restores what somebody else has flushed.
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
    """Return the steps that replace the table, to be run one after the other; run the last one even if the second has
    failed.

    While two tables change places, a packet may meet the new table just before it is in force and the old one just
    after it is gone. So the same rules are also in force under another name for that time.
    """
    temporary = msgspec.structs.replace(desired, label=TEMPORARY_NAME)
    return nft_table.replacement(temporary), nft_table.replacement(desired), nft_table.removal("inet", TEMPORARY_NAME)


class PolicyLoader:
    """Load the rules of policies."""

    def __init__(self, commands: CommandRunner) -> None:
        self._commands = commands
        self._lock = trio.Lock()
        self._loaded: nft_table.NftTable | None = None
        self._foreign_changes: int | None = None  # when the rules were last known to be right

    async def load(self, policies: PodPolicies) -> None:
        """Put the policies in force before returning.

        Raise NetworkFailed if that fails; the previous ones are then still in force.
        """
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
                    get_logger().warning("a change of policies was refused: all are loaded", why=error.message)
                else:
                    self._loaded = desired
                    return
            await self._replace(desired)

    async def remove(self) -> None:
        async with self._lock:
            await self._commands.nft(nft_table.removal("inet", NAME) + nft_table.removal("inet", TEMPORARY_NAME))
            self._loaded = None

    async def _restore(self, desired: nft_table.NftTable) -> None:
        """Put back the rules if somebody else has changed them."""
        foreign_changes = self._commands.foreign_rule_changes()
        if foreign_changes is not None and foreign_changes == self._foreign_changes:
            return
        text = await self._commands.list_nft_table("inet", NAME, "-n", "-a")
        change = nft_table.difference(parse_table(text or "", desired), desired)
        if change != "":
            get_logger().warning("somebody changed the rules of policies: they are put back")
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
