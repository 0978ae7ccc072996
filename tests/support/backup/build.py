"""Builders of a small cluster state and its backup."""

from __future__ import annotations

import datetime as dt
import functools
import random
from pathlib import Path

from orchestr8.backup import archive, create, directory, recovery_keys
from orchestr8.backup.archive import Contents, Header
from orchestr8.pki import ca
from orchestr8.store.state import State
from tests.support.store.build import config_map, filled, pod

NOW = dt.datetime(2026, 11, 24, 12, 30, 5, tzinfo=dt.UTC)
KEY = recovery_keys.new(random.Random(1))
OTHER_KEY = recovery_keys.new(random.Random(2))


@functools.cache
def authority() -> ca.Authority:
    return ca.create(NOW)


def state(objects: int = 3) -> State:
    return filled(pod("a", node="n1"), *(config_map(f"c{number}", key="x" * 50) for number in range(objects)))


def header(of: State, reason: str = "by hand", made_at: dt.datetime = NOW, version: str = "0.1.0") -> Header:
    return Header(
        cluster=ca.spki_sha256(authority().certificate_pem),
        master="m1",
        revision=of.revision,
        made_at=made_at,
        version=version,
        reason=reason,
        key_id=KEY.id,
        salt=random.Random(made_at.timestamp()).randbytes(32).hex(),
        build=create.program_build(),
    )


def contents() -> Contents:
    return Contents(
        ca_pem=authority().certificate_pem,
        ca_key_pem=authority().key_pem,
        members={"m1": "10.0.0.1:7443"},
        network={"cluster_cidr": "10.70.0.0/16"},
    )


def backup(where: Path, of: State | None = None, made_at: dt.datetime = NOW, version: str = "0.1.0") -> Path:
    of = of or state()
    backup_header = header(of, made_at=made_at, version=version)
    path = where / directory.name_of(backup_header)
    archive.write(path, KEY, backup_header, contents(), of.dump_for_backup())
    return path
