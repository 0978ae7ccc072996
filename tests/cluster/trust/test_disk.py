"""Tests that a copy of a host's disk without ``pki/`` reveals neither the cluster's state nor its backups."""

from __future__ import annotations

import random
import subprocess
from pathlib import Path

import pytest

from orchestr8.backup import archive, recovery_keys
from orchestr8.errors import BadRequest, CorruptState
from orchestr8.pki import encryption_keys
from orchestr8.pki.encryption_keys import EncryptionKeys
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.space import Space
from tests.cluster.strangers import data_directory
from tests.cluster.trust.attempts import encoded, marker
from tests.support.volumes.searches import SKIP_EMPTY_SPACE


def files_with(directory: Path, *values: str) -> list[str]:
    """Return the files below a directory, except those in ``pki/``, that contain one of the values."""
    search = [
        "grep",
        "-rlF",
        "--devices=skip",
        "--exclude-dir=pki",
        *SKIP_EMPTY_SPACE,
        *(f"-e{value}" for value in values),
    ]
    return subprocess.run([*search, directory], capture_output=True, text=True, check=False).stdout.splitlines()


@pytest.mark.cannot("read cluster state")
@pytest.mark.parametrize(("name", "role", "state"), [("m1", "master", "raft/wal-*"), ("w1", "worker", "assignments")])
def test_state_can_be_read_only_with_the_hosts_key(
    cluster: Cluster, here: Space, tmp_path: Path, name: str, role: str, state: str
) -> None:
    host, value = cluster.lab[name], marker(f"disk of {name}")
    data = data_directory(host, role)
    own_keys, no_keys = (EncryptionKeys(directory, random.Random(0)) for directory in (data / "pki", tmp_path))
    here.patch("Secret", "on-w1", {"data": {"stored": encoded(value)}})
    until(
        "the host's key decrypts the marker",
        lambda: [file for file in data.glob(state) if encoded(value).encode() in own_keys.decrypt(file.read_bytes())],
        holds=bool,
    )

    # The history is compressed, so a search alone would not show that it is encrypted.
    for file in (*data.glob(state), *data.glob("history/entries-*")):
        with pytest.raises(CorruptState, match="lacks the key"):
            no_keys.decrypt(file.read_bytes())
    key = (data / "pki" / encryption_keys.FILE).read_text().split()[1]
    host.write("/var/lib/trust", marker("plain file"))
    (found,) = files_with(host.directory, marker("plain file"), value, encoded(value), key)
    assert found.endswith("/trust")


@pytest.mark.cannot("read backups")
def test_backup_can_be_read_only_with_the_recovery_key(cluster: Cluster, here: Space) -> None:
    master, value = cluster.masters[0], encoded(marker("on-w1"))
    data = data_directory(master, "master")
    created = cluster.api.at(master.ip).request("POST", "/orchestr8/v1/backups", {}, timeout_seconds=60)
    backup, keys = data / "backups" / created["result"]["name"], recovery_keys.load(data / "pki")

    stored = archive.load(backup, keys)[1].view().stored("Secret", here.name, "on-w1")
    assert stored is not None and value.encode() in stored.json
    with pytest.raises(BadRequest, match="recovery key"):
        archive.load(backup, [recovery_keys.new(random.Random(0))])
    assert files_with(data, value, keys[0].text(), encoded(keys[0].text())) == []
