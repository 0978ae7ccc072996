"""The source of `--restore`: a backup file or a backup target."""

from __future__ import annotations

import datetime as dt
import io
import os
import random
import sys
import tarfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import click
import trio

from orchestr8.api.storage.backup_status import read_backup_status
from orchestr8.api.storage.volume import PersistentVolume, is_locally_provisioned
from orchestr8.backup import recovery_keys
from orchestr8.backup.cluster_repository import cluster_repository, require_credentials
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.backup.restic import address as addresses
from orchestr8.cli.hosts.setup import replaced_keys, restore_time
from orchestr8.cli.objects.files import read_text
from orchestr8.cli.options.times import parse_time
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.master.cluster_backups import recovery
from orchestr8.master.cluster_backups.reverted_state import mark_reverted
from orchestr8.master.volume_rules.backup_target import read_lock, read_target
from orchestr8.master.volume_rules.unprotected import all_unprotected
from orchestr8.store.state import State
from orchestr8.util.names import NameGenerator
from orchestr8.util.trees import temporary_directory

_VARIABLES = (addresses.ACCESS_KEY, addresses.SECRET_KEY, addresses.SESSION_TOKEN)
_FILES = (*_VARIABLES, addresses.CA_CERTIFICATE, addresses.SSH_KEY, addresses.KNOWN_HOSTS)


class RestoreSource:
    """Provides the archive and adjusts its state. The constructor raises BadRequest if the arguments are unusable."""

    def __init__(
        self,
        source: str,
        keys_path: Path | None,
        key_text: str | None,
        at: str | None = None,
        *,
        same_instant: bool = False,
        replaces_keys: bool = False,
    ) -> None:
        self.replaces_keys = replaces_keys
        self._source = source
        self._same_instant = same_instant
        self._is_target = addresses.is_address(source)
        self._is_bucket = source.strip().startswith("s3:")
        if at is not None and not self._is_bucket:
            raise BadRequest("--at needs an S3 target: a file, a directory or an SFTP server keeps no old versions")
        self.at = None if at is None else parse_time(at, dt.datetime.now(dt.UTC))
        self._key_text = key_text
        self._with_volumes = False
        self._credentials: dict[str, str] = {}
        self._volumes: list[PersistentVolume] = []
        if not self._is_target:
            return
        if source.startswith("s3://") and "endpoint=" not in source and (url := os.environ.get("AWS_ENDPOINT_URL")):
            self._source += f"{'&' if '?' in source else '?'}endpoint={url}"
        self._source = addresses.normalize_address(self._source)
        if keys_path is not None:
            self._credentials = _read_credentials(keys_path)
        elif source.startswith("s3:"):
            self._credentials = {name: os.environ[name] for name in _VARIABLES if name in os.environ}
        fix = "pass --target-keys" + (", or set them in the environment" if source.startswith("s3:") else "")
        require_credentials(self._source, self._credentials, fix)

    @property
    def label(self) -> str:
        """Return the target's address and time, or the file's name, which stay the same on another host."""
        suffix = replaced_keys.LABEL_SUFFIX if self.replaces_keys else ""
        if self.at is not None:
            return f"{self._source} at {self.at.astimezone(dt.UTC):%Y-%m-%d %H:%M:%S} UTC{suffix}"
        return (self._source if self._is_target else Path(self._source).name) + suffix

    def recovery_keys(self, local_keys: tuple[RecoveryKey, ...] = ()) -> tuple[RecoveryKey, ...]:
        """Return the given key and those of this host. Prompt for a key if there is none."""
        local_keys = () if self.replaces_keys else local_keys  # an interrupted run has left its new key here
        if self._key_text is None and not local_keys:
            is_typed = sys.stdin.isatty()
            self._key_text = (
                click.prompt("Recovery key", hide_input=True, err=True) if is_typed else sys.stdin.readline()
            )
            if not self._key_text:
                raise click.UsageError("the recovery key is missing: pass --recovery-key-file FILE")
        return ((recovery_keys.parse(self._key_text),) if self._key_text is not None else ()) + local_keys

    def bundle(self) -> tuple[str, bytes]:
        """Return the value of --restore for another host, and a tar archive of the keys and any backup file."""
        contents = {"key": self.recovery_keys()[0].text(), **{f"keys/{k}": v for k, v in self._credentials.items()}}
        buffer, source = io.BytesIO(), self._source if self._is_target else f"backup/{Path(self._source).name}"
        with tarfile.open(fileobj=buffer, mode="w", dereference=True) as bundle:
            for name, text in contents.items():
                entry = tarfile.TarInfo(name)
                entry.size, entry.mode = len(text.encode()), 0o600
                bundle.addfile(entry, io.BytesIO(text.encode()))
            if not self._is_target:
                bundle.add(self._source, source)
        return source, buffer.getvalue()

    @contextmanager
    def archive(self, keys: Sequence[RecoveryKey]) -> Iterator[Path]:
        if not self._is_target:
            yield Path(self._source)
            return
        repository, now = cluster_repository(self._source, self._credentials, keys[0]), dt.datetime.now(dt.UTC)
        with temporary_directory() as directory:
            if self.at is not None:
                repository = restore_time.copy_of_past(repository, self.at, directory / "past")
            try:
                file = trio.run(recovery.fetch_newest, repository, keys, directory, now, _warn)
            except Orchestr8Error as error:
                hints = (
                    replaced_keys.wrong_address_advice(error, self._source, keys[0]),
                    self._describe_damage(is_thorough=True),
                )
                if advice := ". ".join(filter(None, hints)):
                    raise Failure(f"cannot read the cluster state: {error.message}", advice) from error
                raise
            echo("fetched the cluster state from the target")
            if self.at is None and (advice := self._describe_damage(is_thorough=False)):
                _warn(advice)
            yield file

    def _describe_damage(self, *, is_thorough: bool) -> str:
        if not self._is_bucket:
            return ""
        return restore_time.describe_damage(self._source, self._credentials, is_thorough=is_thorough)

    def adjust(self, state: State, now: dt.datetime, *, with_volumes: bool, starts: bool) -> None:
        """Prepare the state for lost hosts. A cluster that ``starts`` at once restores its volumes if it can."""
        if self._is_target:
            recovery.adopt_target(state, self._source, self._credentials, NameGenerator(random.SystemRandom()), now)
        if self.at is not None:
            restore_time.revert_target(self._source, self._credentials, self.at, read_lock(state.view()))
        self._volumes = list(filter(is_locally_provisioned, state.view().list(PersistentVolume)))
        has_target = read_target(state.view()) is not None
        if with_volumes and not has_target:
            raise BadRequest("--with-volumes needs a backup target, but this backup has none: use --restore URL")
        self._with_volumes = with_volumes or (starts and has_target)
        if self._same_instant and not self._with_volumes:
            raise BadRequest("--same-instant applies to the restore of the volumes: add --with-volumes")
        if self._with_volumes:
            recovery.request_volume_restores(state, same_instant=self._same_instant)
            for volume in self._volumes:
                if (claim := volume.spec.claim_ref) and read_backup_status(volume).last is None:
                    _warn(f"this state records no backup of the claim {claim.namespace}/{claim.name}")
        elif starts and self._volumes:
            _warn("this backup has no backup target, so the data of volumes returns only with their nodes")
        for each in all_unprotected(state.view()):
            if not each.awaits_backup:
                _warn(f"not restored: {each.describe_in_cluster()}")
        if self.at is not None:
            mark_reverted(state, now)
        recovery.await_hosts(state, now, assume_down=with_volumes or starts)

    def print_volume_advice(self) -> None:
        if not self._volumes:
            return
        if not self._with_volumes:
            echo(
                "\nThe data of volumes was not restored. If their nodes are lost, repeat this command with --force "
                "--with-volumes before\nyou start the master, or later run for each claim:\n"
                "  orchestr8 volume restore CLAIM -n NAMESPACE --from latest --to NODE"
            )
            return
        echo(
            "\nAs soon as a node is ready, each volume is restored from the target"
            f"{'' if self.at else ', unless its node still has the data'}.\n"
            "Watch:  orchestr8 volume list && orchestr8 status"
        )


def _warn(message: str) -> None:
    printing.print_warnings([message])


def _read_credentials(path: Path) -> dict[str, str]:
    """Read NAME=VALUE lines, or a directory with one file for each key."""
    if path.is_dir():
        return {name: read_text(str(path / name)) for name in _FILES if (path / name).is_file()}
    lines = (line.strip().removeprefix("export ").partition("=") for line in read_text(str(path)).splitlines())
    return {name.strip(): value.strip().strip("'\"") for name, _, value in lines if name.strip() in _VARIABLES}
