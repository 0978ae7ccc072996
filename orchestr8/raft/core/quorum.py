"""Define a majority, and explain to an operator why there is no leader.

The reader of the message stands in front of a broken cluster: it names the masters that do not answer and the commands
to type.
"""

from __future__ import annotations

from collections.abc import Collection

from orchestr8.errors import NoQuorum, Unavailable

RECOVER_COMMAND = "systemctl stop orchestr8-master && orchestr8 master recover"


def is_majority(count: int, voters: int) -> bool:
    return 2 * count > voters


def recovery_host(me: str, longer_log: str) -> str:
    """Return where to recover, in words. ``longer_log`` names a survivor whose log is longer than that of ``me``."""
    return f"{longer_log}, which has a longer log than {me}" if longer_log else me


def no_leader_error(
    me: str, voters: Collection[str], hears: Collection[str], consequence: str, longer_log: str = ""
) -> Unavailable:
    """Return the error for a caller whose deadline passed without a leader.

    ``hears`` names the masters that ``me`` has heard recently; ``consequence`` says what that means for the caller.
    """
    others = sorted(set(voters) - {me})
    heard = [name for name in others if name in hears]
    silent = [name for name in others if name not in hears]
    if is_majority(len(heard) + (me in voters), len(voters)):
        return Unavailable(f"no leader: {me} hears {_named(heard)}, but no master of them leads; {consequence}")
    state = f"hears only {_named(heard)}, not {_named(silent)}" if heard else f"hears none of {_named(silent)}"
    return NoQuorum(
        f"no quorum: {me} {state}; {consequence}; what to do: start them (on their hosts: systemctl start"
        " orchestr8-master) or repair the network to them; if they are lost for good, on"
        f" {recovery_host(me, longer_log)}: {RECOVER_COMMAND}"
    )


def _named(names: list[str]) -> str:
    return ", ".join(names) or "no other"
