"""Rejects writes that the leader must not accept at the moment. Pure.

    condition                                  effect
    not every master supports the kind         the kind cannot be written (health/feature_level.py)
    states differ and no majority agrees       nothing can be written (health/audit.py)
    the disks of a majority are full           only deletes are accepted, to free space (health/disk_reserve.py)
    a restore is replacing the state           user writes wait (admin.py)

A rejection is a Result, like those of the state machine. It is neither appended to the log nor remembered, so the same
request can be retried.
"""

from __future__ import annotations

from collections.abc import Collection

from orchestr8.api import kinds
from orchestr8.api.encoding import codec
from orchestr8.errors import BadRequest, Conflict, Forbidden, OlderMasters, Orchestr8Error, StorageFull, Unavailable
from orchestr8.store.command import Command, Put, Result, StageChunk, SwapState, Txn, decode_command

_RESTORING = "a backup is being restored: try again in a minute"  # other masters match this text: do not change it
PAUSING = "pausing-"  # prefix of the id of a restore that pauses user writes
_REQUEST_ID_WITHIN_BYTES = 64  # the request id, which starts like the restore id, is within this many bytes


def refusal(
    command: bytes, suspended: str, full: str, level: int, missing: str = "", paused_for: Collection[str] = ()
) -> Result | None:
    """Return the rejection of an encoded command, or None if it may be proposed.

    ``suspended`` is the reason to reject all writes and ``full`` the reason to reject growth, or "". ``level`` is the
    state's feature level, and ``missing`` explains why it cannot be raised. ``paused_for`` has the IDs of the restores
    that are blocking user writes.
    """
    if not suspended and not full and level == kinds.LEVEL and not paused_for and not _may_pause(command):
        return None
    try:
        decoded = decode_command(command)
    except BadRequest:
        return None  # the state machine will reject it with its own message
    if level < kinds.LEVEL and (needed := _unsupported_feature(decoded, level)):
        return Result(0, OlderMasters.code, f"{needed} cannot be used until all masters support it; {missing}")
    if suspended and isinstance(decoded, Txn) and decoded.writes:
        return Result(0, Unavailable.code, suspended)
    if paused_for and isinstance(decoded, Txn) and decoded.writes and not decoded.claim:
        return Result(0, Unavailable.code, _RESTORING)
    if (
        isinstance(decoded, SwapState)
        and decoded.restore_id.startswith(PAUSING)
        and decoded.restore_id not in paused_for
    ):
        return Result(0, Conflict.code, "other clients have written since the pre-restore backup was created")
    if full and (isinstance(decoded, StageChunk) or (isinstance(decoded, Txn) and any(map(_grows, decoded.writes)))):
        return Result(0, StorageFull.code, full)
    return None


def _may_pause(command: bytes) -> bool:
    """Return whether this could be the swap of a restore that pauses writes, without decoding the command."""
    return PAUSING.encode() in command[:_REQUEST_ID_WITHIN_BYTES]


def is_user_command(command: bytes) -> bool:
    """Return whether the command comes from a user rather than from the leader's own controllers."""
    decoded = decode_command(command)
    return not isinstance(decoded, Txn) or decoded.claim == 0


def is_paused(result: Result) -> bool:
    """Return whether the write was rejected only because a restore has paused writes."""
    return (result.error, result.message) == (Unavailable.code, _RESTORING)


def was_refused(result: Result) -> bool:
    """Return whether the result came from this module or share_admission.py rather than from the state machine."""
    return result.error in (Unavailable.code, StorageFull.code, OlderMasters.code, Forbidden.code)


def _unsupported_feature(command: Command, level: int) -> str:
    """Return the name of the feature in the command that needs a level above ``level``, or "" if there is none."""
    if isinstance(command, StageChunk | SwapState):
        return "restore"
    if not isinstance(command, Txn):
        return ""
    written = (write.key.kind for write in command.writes if isinstance(write, Put))
    return next((f"kind {kind}" for kind in written if kinds.level_of(kind) > level), "")


def _grows(write: object) -> bool:
    """Return whether a write may grow the state.

    Deletes do not, and neither do updates of an object that is being deleted.
    """
    if not isinstance(write, Put):
        return False
    try:
        obj = codec.decode(write.key.kind, write.data)
    except Orchestr8Error:
        return True
    return getattr(getattr(obj, "metadata", None), "deletion_timestamp", None) is None
