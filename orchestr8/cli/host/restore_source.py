"""The source of `master init --restore`: a backup file or a backup target."""

from __future__ import annotations

import datetime as dt
import os
import random
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import trio

from orchestr8.api.storage.backup_status import read_backup_status
from orchestr8.api.storage.volume import PersistentVolume, is_locally_provisioned
from orchestr8.backup.cluster_repository import cluster_repository, require_credentials
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.backup.restic import address as addresses
from orchestr8.cli.display import output
from orchestr8.cli.display.wrapping import echo
from orchestr8.cli.objects.files import read_text
from orchestr8.errors import BadRequest
from orchestr8.master.cluster_backups import recovery
from orchestr8.master.volume_rules.backup_target import read_target
from orchestr8.store.state import State
from orchestr8.util.names import NameGenerator
from orchestr8.util.trees import temporary_directory

_VARIABLES = (addresses.ACCESS_KEY, addresses.SECRET_KEY, addresses.SESSION_TOKEN)
_FILES = (*_VARIABLES, addresses.CA_CERTIFICATE, addresses.SSH_KEY, addresses.KNOWN_HOSTS)


class RestoreSource:
    """Provides the archive and adjusts its state. The constructor raises BadRequest if the arguments are unusable."""

    def __init__(self, source: str, keys_path: Path | None, *, with_volumes: bool) -> None:
        self._source = source
        self._is_target = addresses.is_address(source)
        self._with_volumes = with_volumes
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

    @contextmanager
    def archive(self, keys: Sequence[RecoveryKey]) -> Iterator[Path]:
        if not self._is_target:
            yield Path(self._source)
            return
        repository, now = cluster_repository(self._source, self._credentials, keys[0]), dt.datetime.now(dt.UTC)
        with temporary_directory() as directory:
            file = trio.run(recovery.fetch_newest, repository, keys, directory, now, _warn)
            echo("fetched the cluster state from the target")
            yield file

    def adjust(self, state: State) -> None:
        if self._is_target:
            names = NameGenerator(random.SystemRandom())
            recovery.adopt_target(state, self._source, self._credentials, names, dt.datetime.now(dt.UTC))
        self._volumes = list(filter(is_locally_provisioned, state.view().list(PersistentVolume)))
        if self._with_volumes:
            if read_target(state.view()) is None:
                raise BadRequest("--with-volumes needs a backup target, but this backup has none: use --restore URL")
            recovery.request_volume_restores(state)

    def print_volume_advice(self) -> None:
        if not self._volumes:
            return
        if not self._with_volumes:
            echo(
                "\nThe data of volumes was not restored. If their nodes are lost, repeat this command with --force "
                "--with-volumes before\nyou start the master, or later run for each claim:\n"
                "  orchestr8 volume restore CLAIM --from latest --to NODE"
            )
            return
        echo(
            "\nAs soon as a node is ready, each volume is restored from the target, unless its node still has the "
            "data.\nAdd a node:  orchestr8 token create    Watch:  orchestr8 volume list -A; orchestr8 status"
        )
        for volume in self._volumes:
            if (claim := volume.spec.claim_ref) and read_backup_status(volume).last is None:
                _warn(f"this state records no backup of the claim {claim.namespace}/{claim.name}")


def _warn(message: str) -> None:
    output.print_warnings([message])


def _read_credentials(path: Path) -> dict[str, str]:
    """Read NAME=VALUE lines, or a directory with one file for each key."""
    if path.is_dir():
        return {name: read_text(str(path / name)) for name in _FILES if (path / name).is_file()}
    lines = (line.strip().removeprefix("export ").partition("=") for line in read_text(str(path)).splitlines())
    return {name.strip(): value.strip().strip("'\"") for name, _, value in lines if name.strip() in _VARIABLES}
