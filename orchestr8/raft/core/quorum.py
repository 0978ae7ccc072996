"""The definition of a majority, and the error that explains why there is no leader.

The operator who reads that error is dealing with an outage, so it names the unreachable masters and the commands to
run.
"""

from __future__ import annotations

from collections.abc import Collection

from orchestr8.errors import NoQuorum, Unavailable

RECOVER_COMMAND = "systemctl stop orchestr8-master && orchestr8 master recover"


def is_majority(count: int, voters: int) -> bool:
    return 2 * count > voters


def recovery_host(me: str, longer_log: str) -> str:
    """Describe the master to run recovery on. ``longer_log`` is a survivor with a longer log than ``me``, or ""."""
    return f"{longer_log}, which has a longer log than {me}" if longer_log else me


def no_leader_error(
    me: str, voters: Collection[str], in_contact: Collection[str], consequence: str, longer_log: str = ""
) -> Unavailable:
    """Return the error for a caller whose deadline expired while there was no leader.

    ``in_contact`` lists the masters from which ``me`` recently received a message. ``consequence`` describes the effect
    on the caller's request.
    """
    others = sorted(set(voters) - {me})
    reachable = [name for name in others if name in in_contact]
    unreachable = [name for name in others if name not in in_contact]
    if is_majority(len(reachable) + (me in voters), len(voters)):
        return Unavailable(
            f"no leader: {me} can reach {_join_names(reachable)}, but none of them is the leader; {consequence}"
        )
    state = (
        f"can reach {_join_names(reachable)} but not {_join_names(unreachable)}"
        if reachable
        else f"cannot reach {_join_names(unreachable)}"
    )
    return NoQuorum(
        f"no quorum: {me} {state}; {consequence}; what to do: start them (on their hosts: systemctl start "
        "orchestr8-master) or repair the network to them; if they are permanently lost, on "
        f"{recovery_host(me, longer_log)}: {RECOVER_COMMAND}"
    )


def _join_names(names: list[str]) -> str:
    return ", ".join(names) or "no other master"
