"""A builder of tiny release files, signed and laid out like real ones. Their command prints its version."""

from __future__ import annotations

from pathlib import Path

from orchestr8.release import file, tree
from orchestr8.release.archive import Entry, join_parts, pack_part
from orchestr8.release.keys import SigningKey
from orchestr8.release.manifest import own_architecture

KEY = SigningKey.generate()
TRUSTED = [KEY.public_key()]


def small_release(
    path: Path, version: str, *, key: SigningKey = KEY, upgrades_from: str = "0.1.0", architecture: str = ""
) -> Path:
    command = Entry(f'#!/bin/sh\necho {version} "$@"\n'.encode(), executable=True)
    parts = [pack_part({tree.COMMAND: command}), pack_part({f"{tree.TRUSTED_KEYS}/key.pem": Entry(key.public_pem())})]
    file.write(
        path,
        join_parts(parts),
        key,
        version=version,
        commit="",
        architecture=architecture or own_architecture(),
        upgrades_from=upgrades_from,
    )
    return path
