"""Recovers a cluster from one surviving master after a majority of masters is permanently lost.

The survivor's whole log is applied, including entries that are not known to be committed. Every acknowledged write that
reached this disk is therefore kept, at the cost of also keeping a few writes that were never acknowledged. Writes that
the other masters acknowledged without this master are lost. The new epoch prevents the old members from returning with
their old data (handshake.py). Invited members rejoin automatically with a fresh copy.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from random import Random

from orchestr8.errors import ConfigError, Conflict, NotFound
from orchestr8.raft.core.quorum import is_majority
from orchestr8.raft.files.disk import Disk
from orchestr8.raft.files.log import REGULAR_ENTRY
from orchestr8.raft.files.recovery import recover
from orchestr8.raft.membership import founding as foundings
from orchestr8.raft.membership.members import INVITED, Member, Members, founding_members
from orchestr8.raft.membership.replaced import REPLACED, load_replacement
from orchestr8.store.state import State


@dataclass(frozen=True, slots=True)
class SurvivingCopy:
    """A stopped master's state and membership after applying its whole log, which ends at ``index``."""

    me: str
    members: Members
    index: int
    term: int
    state: State


async def read_surviving_copy(disk: Disk, me: str, addresses: Mapping[str, str]) -> SurvivingCopy:
    """Read the data of master ``me`` without discarding any. ``addresses`` lists the masters in the settings.

    Raises CorruptState for damaged files, ConfigError if the directory is empty or belongs to another master, and
    Conflict if this master was replaced.
    """
    recovered = await recover(disk, me, founding_members(addresses))
    if recovered.is_blank:
        raise ConfigError(
            "this host has no copy of the store: run this command on a master that has one, or restore a backup"
        )
    if replacement := await load_replacement(disk, recovered.journal.members.newest.epoch):
        raise Conflict(
            f"{replacement.message(me)}. Nothing was changed, because a second recovery would create a second "
            f"cluster. If the newer cluster is permanently lost and has no backup, delete raft/{REPLACED} in this "
            "master's state directory and try again"
        )
    for command, index, _ in recovered.journal[:]:
        if index > recovered.applied_index and command[:1] == REGULAR_ENTRY:
            recovered.state.apply(command[1:])
    return SurvivingCopy(
        me, recovered.journal.members.newest, recovered.journal.last_index, recovered.journal.term, recovered.state
    )


def check_lost(copy: SurvivingCopy, lost: Collection[str]) -> None:
    """Check that the cluster really has no quorum without the ``lost`` members.

    Raises NotFound for a name that is not a member, and Conflict if the remaining voters are a majority.
    """
    unknown = sorted(set(lost) - (copy.members.members.keys() - {copy.me}))
    if unknown:
        others = ", ".join(sorted(copy.members.members.keys() - {copy.me})) or "none"
        raise NotFound(f"there is no other master {', '.join(unknown)}; the other masters are: {others}")
    remaining = [name for name in copy.members.voters if name not in lost]
    if is_majority(len(remaining), len(copy.members.voters)):
        raise Conflict(
            f"{', '.join(remaining)} are a majority of the voters {', '.join(copy.members.voters)}: start them, and "
            "remove the lost masters with `orchestr8 master remove NAME`"
        )


async def continue_as_only_voter(
    disk: Disk, copy: SurvivingCopy, address: str, lost: Collection[str], random: Random
) -> Members:
    """Atomically make this master the only voter and invite the members that are not ``lost``.

    ``disk`` must not be the object that ``copy`` was read with. Raises OSError and the errors of ``check_lost``.
    """
    check_lost(copy, lost)
    invited = {
        name: Member(INVITED, member.address, voter=False, held=not member.voter and member.held)
        for name, member in copy.members.members.items()
        if name != copy.me and name not in lost
    }
    copy.state.begin_new_history()
    # Start one entry past the end of the old log, so that a master with an empty log never appears up to date.
    index, epoch = copy.index + 1, copy.members.epoch + 1
    founding = foundings.new_history(copy.me, address, invited, epoch=epoch, index=index, term=copy.term, random=random)
    await foundings.prepare(disk, founding, copy.state)
    await foundings.complete(disk, copy.me)
    return founding.members
