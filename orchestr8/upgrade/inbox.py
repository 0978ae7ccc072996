"""Serves the leader's upgrade requests for one role of this host.

The role reports the host's status, receives and forwards the release file, and writes requests for root. It changes
nothing outside its own directories, and root trusts nothing that it finds there (switch.py).
"""

from __future__ import annotations

import contextlib
import errno
import hashlib
import shutil
import socket
from pathlib import Path
from typing import Protocol

import msgspec
import trio

from orchestr8 import __version__, config
from orchestr8.errors import Conflict, LimitExceeded, NotFound, StorageFull
from orchestr8.release import file, keys, tree
from orchestr8.release.manifest import BadRelease, ReleaseManifest, own_architecture
from orchestr8.rpc.methods import Empty, RpcStream
from orchestr8.rpc.service import MASTERS, RpcService
from orchestr8.upgrade.messages import (
    PIECE_BYTES,
    HostReport,
    Outcome,
    Question,
    ReadPiece,
    ReportRequest,
    RootRequest,
    WritePiece,
)
from orchestr8.upgrade.paths import UpgradePaths
from orchestr8.util.atomic_files import replace_file

_PATH_UNIT = Path("/etc/systemd/system/orchestr8-upgrade.path")
_MACHINE_ID = Path("/etc/machine-id")
_UNFINISHED = "part"


UPGRADE_HOST = RpcStream[Question, None, HostReport | bytes | Empty]("upgrade.host", MASTERS)


class UpgradeHost(Protocol):
    """The interface of Inbox, which the simulation implements in memory. ``version`` is the role's version."""

    version: str

    async def answer(self, question: Question) -> HostReport | bytes | None: ...
    async def verify(self, version: str) -> ReleaseManifest: ...
    async def discard(self) -> None: ...


def host_service(host: UpgradeHost) -> RpcService:
    """Return the RPC service through which masters send upgrade requests."""

    return RpcService(UPGRADE_HOST.answered_by(host.answer))


def own_obstacle(role: str, places: UpgradePaths) -> str:
    """Return the reason why root could not restart this process with another version, or ""."""
    running = tree.running_tree()
    if running is None or running.parent != places.versions.directory.resolve():
        return f"it does not run from {places.versions.directory}"
    if not (config.systemd_environment().notify_socket and places.request(role).parent.is_dir()):
        return f"it does not run as orchestr8-{role}.service"
    return "" if _PATH_UNIT.exists() else f"{_PATH_UNIT} is missing"


class Inbox:
    """Stores at most one release file in the state directory of ``role``."""

    def __init__(self, role: str, places: UpgradePaths | None = None) -> None:
        self.version = __version__
        self._role = role
        self._places = places or UpgradePaths()
        self._one_at_a_time = trio.CapacityLimiter(1)

    async def answer(self, question: Question) -> HostReport | bytes | None:
        """Return the response. Raises StorageFull, Conflict, NotFound or LimitExceeded."""
        return await trio.to_thread.run_sync(self._answer, question, limiter=self._one_at_a_time)

    async def verify(self, version: str) -> ReleaseManifest:
        """Verify the received file and return its manifest. Raises BadRelease, NotFound or ConfigError."""
        return await trio.to_thread.run_sync(self._verify, version, limiter=self._one_at_a_time)

    async def discard(self) -> None:
        await trio.to_thread.run_sync(self._discard, limiter=self._one_at_a_time)

    def _answer(self, question: Question) -> HostReport | bytes | None:
        try:
            match question:
                case ReportRequest():
                    return self._report()
                case ReadPiece(version, offset):
                    return self._read(version, offset)
                case WritePiece():
                    self._write(question)
                case RootRequest():
                    self._write_root_request(question)
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise Conflict(f"{error.filename}: {error.strerror}") from error
            self._discard()
            raise StorageFull(f"the disk of {self._places.state / self._role} is full: free some space") from error
        return None

    def _report(self) -> HostReport:
        places = self._places
        if obstacle := own_obstacle(self._role, places):
            return HostReport(version=self.version, obstacle=obstacle)
        received = [path.name.partition("-")[2] for path in self._files()]
        outcome = Outcome()
        with contextlib.suppress(FileNotFoundError, msgspec.MsgspecError):
            outcome = msgspec.json.decode(places.outcome.read_bytes(), type=Outcome)
        # cloned hosts share it, so the host name is hashed too
        machine = _MACHINE_ID.read_text() if _MACHINE_ID.exists() else ""
        return HostReport(
            version=self.version,
            host=hashlib.sha256(f"{machine} {socket.gethostname()}".encode()).hexdigest()[:16],
            architecture=own_architecture(),
            free_bytes=min(shutil.disk_usage(at).free for at in (places.state / self._role, places.versions.directory)),
            received=next((each for each in received if each != _UNFINISHED), ""),
            placed=tuple(places.versions.placed()),
            on_trial=places.known_good.is_symlink(),
            outcome=outcome,
        )

    def _read(self, version: str, offset: int) -> bytes:
        try:
            source = self._places.received(self._role, version).open("rb")
        except FileNotFoundError:  # root deletes it after unpacking it into the version's tree
            source = self._places.versions.file_of(version).open("rb")
        with source:
            source.seek(min(offset, file.MAX_FILE_BYTES))
            return source.read(PIECE_BYTES)

    def _write(self, piece: WritePiece) -> None:
        if obstacle := own_obstacle(self._role, self._places):
            raise Conflict(f"this {self._role} cannot upgrade itself: {obstacle}")
        if piece.offset == 0 or piece.offset + len(piece.data) > file.MAX_FILE_BYTES:
            self._discard()
            if piece.offset:
                raise LimitExceeded(
                    f"the file exceeds the maximum size of an orchestr8 binary, {file.MAX_FILE_BYTES} bytes"
                )
        part = self._places.received(self._role, _UNFINISHED)
        length = part.stat().st_size if part.exists() else 0
        if length != piece.offset:
            raise Conflict(f"this {self._role} has {length} bytes of the file, not {piece.offset}: send it again")
        with part.open("ab") as target:
            target.write(piece.data)
        if not piece.data:
            part.rename(self._places.received(self._role, piece.version))

    def _write_root_request(self, request: RootRequest) -> None:
        replace_file(self._places.request(self._role), msgspec.json.encode(request), 0o600, is_durable=False)

    def _verify(self, version: str) -> ReleaseManifest:
        try:
            with self._places.received(self._role, version).open("rb") as received:
                manifest = file.verify(received, keys.trusted_keys(), "the file")
        except FileNotFoundError as error:
            raise NotFound(f"this master has not received the file of {version}: run the command again") from error
        except OSError as error:
            raise Conflict(f"{error.filename}: {error.strerror}") from error
        if manifest.version != version:
            raise BadRelease(f"the file has version {manifest.version}, not {version}")
        return manifest

    def _files(self) -> list[Path]:
        pattern = self._places.received(self._role, "*")
        return sorted(pattern.parent.glob(pattern.name))

    def _discard(self) -> None:
        for path in self._files():
            with contextlib.suppress(OSError):
                path.unlink()
