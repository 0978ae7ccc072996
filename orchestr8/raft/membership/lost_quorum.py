"""Continue from one surviving master when most masters are lost for good.

The whole log of its disk counts, including entries that nobody can say were committed. So an acknowledged write that
reached this disk is kept, at the price of a few that nobody was told of. What the others acknowledged without this
master is lost. The new epoch keeps the old members out with the data they have (hello.py); those that are invited come
back by themselves with a fresh copy.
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
    """Hold a stopped master's state with its whole log applied, up to entry ``index``, and the members at its end."""

    me: str
    members: Members
    index: int
    term: int
    state: State


async def read_surviving_copy(disk: Disk, me: str, addresses: Mapping[str, str]) -> SurvivingCopy:
    """Read the copy of master ``me``; ``addresses`` are those of all masters in the settings.

    Nothing of value is changed.

    Raise CorruptState for unreliable files, ConfigError for an empty folder or that of another master, and Conflict if
    this master was replaced.
    """
    recovered = await recover(disk, me, founding_members(addresses))
    if recovered.is_blank:
        raise ConfigError("this host holds no copy of the store: run it on a master that does, or restore a backup")
    if replacement := await load_replacement(disk, recovered.journal.members.newest.epoch):
        raise Conflict(
            f"{replacement.message(me)}. Nothing was changed, because a second recovery would create a second cluster."
            f" If the newer cluster is lost for good and has no backup, delete raft/{REPLACED} in this master's state"
            " directory and try again"
        )
    for command, index, _ in recovered.journal[:]:
        if index > recovered.applied_index and command[:1] == REGULAR_ENTRY:
            recovered.state.apply(command[1:])
    return SurvivingCopy(
        me, recovered.journal.members.newest, recovered.journal.last_index, recovered.journal.term, recovered.state
    )


def check_lost(copy: SurvivingCopy, lost: Collection[str]) -> None:
    """Check that the cluster cannot continue without the ``lost`` members.

    Raise NotFound for one that is no member, and Conflict if the other voters are a majority.
    """
    unknown = sorted(set(lost) - (copy.members.members.keys() - {copy.me}))
    if unknown:
        others = ", ".join(sorted(copy.members.members.keys() - {copy.me})) or "none"
        raise NotFound(f"there is no other master {', '.join(unknown)}; there are: {others}")
    remaining = [name for name in copy.members.voters if name not in lost]
    if is_majority(len(remaining), len(copy.members.voters)):
        raise Conflict(
            f"{', '.join(remaining)} are a majority of the voters {', '.join(copy.members.voters)}: start them, and"
            " remove what is lost with `orchestr8 master remove NAME`"
        )


async def continue_as_only_voter(
    disk: Disk, copy: SurvivingCopy, address: str, lost: Collection[str], random: Random
) -> Members:
    """Make this master the only voter and invite the members that are not ``lost``, all or nothing.

    ``disk`` must be another object than the one that ``copy`` was read with. Raise OSError, and what ``check_lost``
    raises.
    """
    check_lost(copy, lost)
    invited = {
        name: Member(INVITED, member.address, voter=False, held=not member.voter and member.held)
        for name, member in copy.members.members.items()
        if name != copy.me and name not in lost
    }
    copy.state.begin_new_history()
    # One entry beyond every log that this cluster had here: an empty folder must not believe that it has everything.
    index, epoch = copy.index + 1, copy.members.epoch + 1
    founding = foundings.new_history(copy.me, address, invited, epoch=epoch, index=index, term=copy.term, random=random)
    await foundings.prepare(disk, founding, copy.state)
    await foundings.complete(disk, copy.me)
    return founding.members
