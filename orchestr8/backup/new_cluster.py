"""Restores a backup as a new cluster with the same CA, objects and names. The other masters are invited.

Use this when the quorum is permanently lost. The new data is prepared alongside the existing directories and then
renamed into place. Old data is moved aside, never deleted. The CA is moved last: after a power loss in between, the
host has no CA and refuses to start until the command is repeated. The new epoch is higher than any earlier epoch of the
cluster, so masters that return with older data are rejected. They rejoin as invited members, unless they have a quorum
(raft/membership/succession.py).
"""

from __future__ import annotations

import datetime as dt
import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

import trio

from orchestr8.backup import archive, recovery_keys
from orchestr8.backup.archive import Verified
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.errors import BadRequest, Conflict
from orchestr8.pki import authorities, ca, files
from orchestr8.pki.encryption_keys import FIRST, EncryptionKeys
from orchestr8.raft.files.disk import DirectoryDisk
from orchestr8.raft.files.encrypted import EncryptedDisk
from orchestr8.raft.membership import founding as foundings
from orchestr8.raft.membership.founding import Founding
from orchestr8.raft.membership.members import INVITED, Member
from orchestr8.store.state import State
from orchestr8.util.atomic_files import sync_directory
from orchestr8.util.trees import remove_tree

# The log starts at an index that an empty master cannot have. A joining master therefore receives a snapshot instead of
# assuming that it is up to date.
_INDEX, _TERM = 1_000, 1
_PKI, _RAFT, _TOKENS = "pki", "raft", "bootstrap-tokens"
_NEW = "restore-new"


@dataclass(frozen=True, slots=True)
class NewCluster:
    """The result of restoring into a new cluster.

    ``members`` maps names to host:port, with this master first. ``aside`` is where any old data was moved.
    """

    verified: Verified
    members: dict[str, str]
    aside: Path | None


@dataclass(frozen=True, slots=True)
class NewKeys:
    """Replaces the keys of a backup. Unlike after a rotation, the cluster keeps no trace of its former CAs."""

    authority: ca.Authority
    recovery_key: RecoveryKey


def holds_data(directory: Path) -> bool:
    """Return whether a master has been set up in ``directory``. This call blocks."""
    return any((directory / part).is_dir() and any((directory / part).iterdir()) for part in (_PKI, _RAFT))


async def restore_into_new_cluster(
    file: Path,
    keys: Sequence[RecoveryKey],
    directory: Path,
    name: str,
    address: str | None,
    *,
    force: bool,
    new_keys: NewKeys | None = None,
    now: dt.datetime,
    rng: random.Random,
    adjust: Callable[[State], None] = lambda _state: None,
    replaces: str = "",
    invites: bool = True,
) -> NewCluster:
    """Restore the backup in ``file`` as a new cluster whose only voter is ``name``.

    ``directory`` is the master's state directory, which must not be in use. ``address`` is this master's ``host:port``,
    or None to use the address in the backup. With ``force``, existing data is moved aside. Raises Conflict, BadRequest,
    CorruptState or OSError, in which case ``directory`` is unchanged. ``adjust`` may change the state first.
    The master ``replaces`` is not invited, because this one takes its place under another name. Without
    ``invites``, no master is.
    """
    if not force and await trio.to_thread.run_sync(holds_data, directory):
        raise Conflict(f"{directory} contains a master's data: use --force to move it aside and continue")
    verified, state = await trio.to_thread.run_sync(archive.load, file, tuple(keys))
    members = {each: at for each, at in addresses(verified, name, address).items() if each == name or each != replaces}
    members = members if invites else {name: members[name]}
    adjust(state)
    state.begin_new_history()
    new = directory / _NEW
    try:
        encryption = await trio.to_thread.run_sync(_prepare, new, verified, keys, new_keys, rng)
        async with DirectoryDisk(new / _RAFT) as plain:
            disk = EncryptedDisk(plain, encryption)
            await foundings.prepare(disk, _founding(verified, name, members, now, rng), state)
            await foundings.complete(disk, name)
        aside = await trio.to_thread.run_sync(
            _swap_directories, directory, new, directory / f"aside-{now:%Y%m%dT%H%M%SZ}"
        )
    finally:
        await trio.to_thread.run_sync(lambda: remove_tree(new, ignore_errors=True))
    return NewCluster(verified, members, aside)


def addresses(verified: Verified, name: str, address: str | None) -> dict[str, str]:
    """Return the addresses of all masters, ``name`` first. Raises BadRequest."""
    backup_members = verified.contents.members
    own_address = address or backup_members.get(name)
    if own_address is None:
        raise BadRequest(
            f"the backup has no master {name!r} (it has {', '.join(sorted(backup_members))}): choose one of them, or "
            "specify --address"
        )
    return {
        name: own_address,
        **{other: at for other, at in sorted(backup_members.items()) if other != name and at != own_address},
    }


def _founding(verified: Verified, name: str, members: dict[str, str], now: dt.datetime, rng: random.Random) -> Founding:
    invited = {other: Member(INVITED, at, voter=False) for other, at in members.items() if other != name}
    # The backup cannot know about later epochs, but the Unix time is higher than all of them.
    epoch = max(verified.contents.epoch + 1, int(now.timestamp()))
    return foundings.new_history(name, members[name], invited, epoch=epoch, index=_INDEX, term=_TERM, random=rng)


def _prepare(
    new: Path, verified: Verified, keys: Sequence[RecoveryKey], new_keys: NewKeys | None, rng: random.Random
) -> EncryptionKeys:
    remove_tree(new, ignore_errors=True)
    if new_keys is not None:
        files.save_authority(new / _PKI, new_keys.authority)
        recovery_keys.save(new / _PKI, [new_keys.recovery_key])
    else:
        sealing = [each for each in keys if each.id == verified.header.key_id]
        files.save_authority(new / _PKI, ca.load(verified.contents.ca_pem, verified.contents.ca_key_pem))
        if verified.contents.authorities:
            authorities.save(new / _PKI, authorities.decode(verified.contents.authorities))
        recovery_keys.save(new / _PKI, [*sealing, *keys])
    encryption = EncryptionKeys(new / _PKI, rng)
    encryption.ensure_generation(FIRST)
    return encryption


def _swap_directories(directory: Path, new: Path, aside: Path) -> Path | None:
    """Move the old directories aside and rename the new ones into place. Roll back on an error."""
    moves = [(directory / part, aside / part) for part in (_PKI, _RAFT, _TOKENS) if (directory / part).exists()]
    has_old_data = bool(moves)
    moves += [(new / part, directory / part) for part in (_RAFT, _PKI)]
    if has_old_data:
        aside.mkdir(mode=0o700)
    done: list[tuple[Path, Path]] = []
    try:
        for source, target in moves:
            source.rename(target)
            sync_directory(target.parent)
            sync_directory(source.parent)
            done.append((source, target))
    except OSError:
        for source, target in reversed(done):
            target.rename(source)
        if has_old_data:
            aside.rmdir()
        raise
    return aside if has_old_data else None
