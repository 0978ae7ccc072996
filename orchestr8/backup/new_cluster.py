"""Restore a backup on a host without a cluster: same CA, same objects, same names; one master, and the others invited.

This is for the day when no quorum is left. Everything is prepared beside the folders in use and then renamed into their
place; the old data is set aside, never deleted. The CA comes last: a host on which a power cut interrupted this has no
CA and refuses to run until the command is repeated. The new epoch is above any that the cluster has had, so that
masters which come back with older data are refused, and join again by themselves as invited.
"""

from __future__ import annotations

import datetime as dt
import random
import shutil
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import trio

from orchestr8.backup import archive, recovery_keys
from orchestr8.backup.archive import Verified
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.errors import BadRequest, Conflict
from orchestr8.pki import authorities, ca, files
from orchestr8.pki.encryption_keys import FIRST, EncryptionKeys
from orchestr8.raft.files.disk import FolderDisk
from orchestr8.raft.files.encrypted import EncryptedDisk
from orchestr8.raft.membership import founding as foundings
from orchestr8.raft.membership.founding import Founding
from orchestr8.raft.membership.members import INVITED, Member

# The log continues after an entry that no empty folder holds. So a master that joins gets the state, and does not
# believe that it has it already.
_INDEX, _TERM = 1_000, 1
_PKI, _RAFT, _TOKENS = "pki", "raft", "bootstrap-tokens"
_NEW = "restore-new"


@dataclass(frozen=True, slots=True)
class NewCluster:
    """Hold the result.

    ``members`` maps names to host:port, this master first; ``aside`` is where old data is, if there was any.
    """

    verified: Verified
    members: dict[str, str]
    aside: Path | None


def holds_data(folder: Path) -> bool:
    """Tell whether a master was set up in ``folder``. This blocks."""
    return any((folder / part).is_dir() and any((folder / part).iterdir()) for part in (_PKI, _RAFT))


async def restore_into_new_cluster(
    file: Path,
    keys: Sequence[RecoveryKey],
    folder: Path,
    name: str,
    address: str | None,
    *,
    force: bool,
    now: dt.datetime,
    chance: random.Random,
) -> NewCluster:
    """Restore the backup in ``file`` as a new cluster with the single master ``name``.

    ``folder`` is the master's state directory, which nobody uses; ``address`` is this master's ``host:port``, or None
    to use the one in the backup. With ``force`` old data in ``folder`` is set aside. Raise Conflict, BadRequest,
    CorruptState or OSError: then ``folder`` is as it was.
    """
    if not force and await trio.to_thread.run_sync(holds_data, folder):
        raise Conflict(f"{folder} holds a master's data: --force sets it aside and continues")
    verified, state = await trio.to_thread.run_sync(archive.load, file, tuple(keys))
    members = addresses(verified, name, address)
    state.begin_new_history()
    new = folder / _NEW
    try:
        encryption = await trio.to_thread.run_sync(_prepare, new, verified, keys, chance)
        async with FolderDisk(new / _RAFT) as plain:
            disk = EncryptedDisk(plain, encryption)
            await foundings.prepare(disk, _founding(verified, name, members, now, chance), state)
            await foundings.complete(disk, name)
        aside = await trio.to_thread.run_sync(_put_in_place, folder, new, folder / f"aside-{now:%Y%m%dT%H%M%SZ}")
    finally:
        await trio.to_thread.run_sync(shutil.rmtree, new, True)
    return NewCluster(verified, members, aside)


def addresses(verified: Verified, name: str, address: str | None) -> dict[str, str]:
    """Return the addresses of all masters, ``name`` first. Raise BadRequest."""
    backup_members = verified.contents.members
    own_address = address or backup_members.get(name)
    if own_address is None:
        raise BadRequest(
            f"the backup knows no master {name!r} (it has {', '.join(sorted(backup_members))}): name one,"
            " or give --address"
        )
    return {
        name: own_address,
        **{other: at for other, at in sorted(backup_members.items()) if other != name and at != own_address},
    }


def _founding(
    verified: Verified, name: str, members: dict[str, str], now: dt.datetime, chance: random.Random
) -> Founding:
    invited = {other: Member(INVITED, at, voter=False) for other, at in members.items() if other != name}
    # The backup does not know the epochs since then; the clock is above all of them.
    epoch = max(verified.contents.epoch + 1, int(now.timestamp()))
    return foundings.new_history(name, members[name], invited, epoch=epoch, index=_INDEX, term=_TERM, random=chance)


def _prepare(new: Path, verified: Verified, keys: Sequence[RecoveryKey], chance: random.Random) -> EncryptionKeys:
    shutil.rmtree(new, ignore_errors=True)
    sealing = [each for each in keys if each.id == verified.header.key_id]
    files.save_authority(new / _PKI, ca.load(verified.contents.ca_pem, verified.contents.ca_key_pem))
    if verified.contents.authorities:
        authorities.save(new / _PKI, authorities.decode(verified.contents.authorities))
    recovery_keys.save(new / _PKI, [*sealing, *keys])
    encryption = EncryptionKeys(new / _PKI, chance)
    encryption.ensure_generation(FIRST)
    return encryption


def _put_in_place(folder: Path, new: Path, aside: Path) -> Path | None:
    """Set the old parts aside and rename the new ones into their place; undo everything on an error."""
    moves = [(folder / part, aside / part) for part in (_PKI, _RAFT, _TOKENS) if (folder / part).exists()]
    has_old_data = bool(moves)
    moves += [(new / part, folder / part) for part in (_RAFT, _PKI)]
    if has_old_data:
        aside.mkdir(mode=0o700)
    done: list[tuple[Path, Path]] = []
    try:
        for source, target in moves:
            source.rename(target)
            files.sync_folder(target.parent)
            files.sync_folder(source.parent)
            done.append((source, target))
    except OSError:
        for source, target in reversed(done):
            target.rename(source)
        if has_old_data:
            aside.rmdir()
        raise
    return aside if has_old_data else None
