"""Copies a master's backups to another directory or to an S3 bucket.

The task compares the local files with those in the target and transfers one at a time, so it resumes after any
interruption. A failing target is retried with exponential backoff and never delays anything else.

Each cluster and master has its own directory in a target, so several can share a target without deleting each other's
backups.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import trio

from orchestr8.backup import directory as backup_directory
from orchestr8.backup import schedule
from orchestr8.backup.directory import BackupDirectory
from orchestr8.backup.protocols import BackupLocation, CopyStatus, CopyTarget, TargetFailed
from orchestr8.config import BackupSection, s3_credentials
from orchestr8.errors import ConfigError
from orchestr8.logs import get_logger
from orchestr8.pki.files import write_private_chunks
from orchestr8.util.clock import Clock
from orchestr8.util.retries import Backoff

_CHUNK_BYTES = 1 << 20


class DirectoryTarget:
    """A directory target, which may be a network mount.

    The configured directory must already exist, and only its subdirectories are created. Otherwise a missing mount
    would silently fill the local disk.
    """

    def __init__(self, address: str, directory: Path) -> None:
        self.address = address
        self._directory = directory
        self._root = directory.parents[1]

    def names(self) -> list[str]:
        with self._explaining_errors():
            if not self._root.is_dir():
                raise TargetFailed(f"{self.address}: {self._root} is not a directory: create or mount it")
            if not self._directory.is_dir():
                return []
            return sorted(each.name for each in self._directory.iterdir())

    def put(self, file: Path) -> None:
        with self._explaining_errors():
            if not self._root.is_dir():
                raise TargetFailed(f"{self.address}: {self._root} is not a directory: create or mount it")
            write_private_chunks(self._directory / file.name, _read_chunks(file))

    def delete(self, name: str) -> None:
        with self._explaining_errors():
            (self._directory / name).unlink(missing_ok=True)

    @contextmanager
    def _explaining_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise TargetFailed(f"{self.address}: {error.strerror or error}") from error


def _read_chunks(file: Path) -> Iterator[bytes]:
    with file.open("rb") as source:
        while chunk := source.read(_CHUNK_BYTES):
            yield chunk


def open_target(address: str, subdirectory: str, settings: BackupSection) -> CopyTarget:
    """Return the target. ``subdirectory`` is the subdirectory of this cluster and master, such as ``1f3a.../m1``.

    Raises ConfigError or TargetFailed.
    """
    url = urlsplit(address)
    if url.scheme == "file":
        if url.netloc or not url.path.startswith("/"):
            raise ConfigError(f"backup.targets: {address!r}: write file:///directory")
        return DirectoryTarget(address, Path(url.path) / subdirectory)
    if url.scheme == "s3":
        from orchestr8.backup.s3 import S3Target  # its library takes 10 MB of memory

        options = {key: values[-1] for key, values in parse_qs(url.query).items()}
        endpoint = options.pop("endpoint", "")
        region = options.pop("region", "us-east-1")
        if not url.netloc or urlsplit(endpoint).scheme not in ("http", "https") or options:
            raise ConfigError(
                f"backup.targets: {address!r}: write s3://bucket/prefix?endpoint=https://host (and &region=NAME)"
            )
        prefix = "/".join(part for part in (*url.path.split("/"), *subdirectory.split("/")) if part)
        return S3Target(address, endpoint, region, url.netloc, prefix, s3_credentials(settings))
    raise ConfigError(
        f"backup.targets: {address!r}: write file:///directory or s3://bucket/prefix?endpoint=https://host"
    )


_CHECK_SECONDS = 3_600.0  # copies may have been deleted from the target
_BACKOFF = Backoff(30.0, 1_800.0)


async def keep_copies(
    address: str,
    subdirectory: str,
    location: BackupLocation,
    report: Callable[[CopyStatus], None],
    next_backup: Callable[[], trio.Event],
    clock: Clock,
) -> None:
    """Keep the copies in one target up to date, forever.

    ``subdirectory`` is the subdirectory of this cluster and master. ``next_backup()`` returns an event that is set
    when the next backup is created.
    """
    retry_seconds = 0.0
    local_backups = BackupDirectory(location.directory)
    while True:
        new_backup, pause_seconds = next_backup(), _CHECK_SECONDS
        try:
            target = await trio.to_thread.run_sync(open_target, address, subdirectory, location.settings)
            await _reconcile(local_backups, target, location.settings.keep)
        except (TargetFailed, ConfigError, OSError) as error:
            reason = str(error)
            get_logger().warning("cannot copy backups", target=address, reason=reason)
            report(CopyStatus(target=address, problem=reason))
            pause_seconds = retry_seconds = _BACKOFF.following(retry_seconds)
        else:
            report(CopyStatus(target=address, at=clock.now()))
            retry_seconds = 0.0
        with trio.move_on_after(pause_seconds):
            await new_backup.wait()


async def _reconcile(local_backups: BackupDirectory, target: CopyTarget, keep: int) -> None:
    in_thread = functools.partial(trio.to_thread.run_sync, abandon_on_cancel=True)
    copied = [name for name in await in_thread(target.names) if backup_directory.is_name(name)]
    upload, delete = schedule.to_copy(await in_thread(local_backups.names), copied, keep)
    for name in upload:
        await in_thread(target.put, local_backups.path / name)
    for name in delete:
        await in_thread(target.delete, name)
