"""Creates one backup file from a dump of the state. Everything here blocks."""

from __future__ import annotations

import datetime as dt
import functools
import hashlib
import random
from pathlib import Path

import msgspec

import orchestr8
from orchestr8 import __version__
from orchestr8.backup import archive, directory, encryption, schedule
from orchestr8.backup import recovery_keys as keys
from orchestr8.backup.archive import Contents, Header
from orchestr8.backup.directory import BackupDirectory
from orchestr8.backup.protocols import BackupLocation
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.pki import authorities
from orchestr8.pki.authorities import Authorities
from orchestr8.store.snapshot import StateDump
from orchestr8.store.state import State
from orchestr8.util.clock import order_after
from orchestr8.util.confinement import ConfinedDirectory

_SECOND = dt.timedelta(seconds=1)


def create_backup(
    location: BackupLocation,
    own: Authorities,
    me: str,
    dump: StateDump,
    *,
    members: dict[str, str],
    epoch: int,
    key: RecoveryKey,
    reason: str,
    now: dt.datetime,
    rng: random.Random,
    spare: str = "",
) -> Path:
    """Write the file, and prune the oldest backups beyond ``location.settings.keep``. Raises OSError.

    The backup named ``spare`` is never pruned.
    """
    backups = BackupDirectory(location.directory)
    header = Header(
        cluster=own.server.fingerprint,
        master=me,
        revision=dump.revision,
        made_at=now.replace(microsecond=0),
        version=__version__,
        reason=reason,
        key_id=key.id,
        salt=rng.randbytes(encryption.SALT_BYTES).hex(),
        build=program_build(),
    )
    existing = backups.names()
    while directory.name_of(header) in existing:
        header = msgspec.structs.replace(header, made_at=header.made_at + _SECOND)
    contents = Contents(
        ca_pem=own.server.certificate_pem,
        ca_key_pem=own.server.key_pem,
        authorities=authorities.encode(own) if own.generation else b"",
        members=members,
        epoch=epoch,
        network={name: str(value) for name, value in msgspec.structs.asdict(location.network).items()},
    )
    # Names order the backups, so after a step back of the clock only the header has the real time.
    order = order_after(header.made_at, map(directory.made_at, existing)) or header.made_at
    path = location.directory / directory.name_of(msgspec.structs.replace(header, made_at=order))
    backups.remove(backups.unfinished())
    archive.write(path, key, header, contents, dump.chunks)
    protected = (spare, path.name)
    backups.remove(
        [name for name in schedule.backups_to_prune(backups.names(), location.settings.keep) if name not in protected]
    )
    return path


def create_backup_of_stopped_master(
    location: BackupLocation,
    own: Authorities,
    me: str,
    state: State,
    *,
    members: dict[str, str],
    epoch: int,
    reason: str,
    now: dt.datetime,
    rng: random.Random,
) -> Path:
    """Back up the state on a stopped master's disk, before an operator changes it manually."""
    host_keys = keys.load(location.pki)
    if not host_keys:
        host_keys = (keys.new(rng),)
        keys.save(location.pki, host_keys)
    dump = StateDump(state.revision, state.dump_for_backup())
    return create_backup(
        location,
        own,
        me,
        dump,
        members=members,
        epoch=epoch,
        key=host_keys[0],
        reason=reason,
        now=now,
        rng=rng,
    )


@functools.cache
def program_build() -> str:
    """Return an id that changes whenever any module changes. The first call blocks for tens of milliseconds."""
    package = Path(orchestr8.__file__).parent
    with ConfinedDirectory(package) as tree:  # a Path for every file would take over a megabyte of the heap
        sources = (each for each in tree.walk(one_file_system=False) if each.name.endswith(".py"))
        times = sorted((each.relative_path, each.status().st_mtime_ns) for each in sources)
    return hashlib.blake2b(msgspec.json.encode([__version__, times]), digest_size=8).hexdigest()
