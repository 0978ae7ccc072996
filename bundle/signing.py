"""Loads the signing key of a build, and signs the checksums of its artefacts."""

from __future__ import annotations

import contextlib
import os
import tempfile
from collections.abc import Sequence
from pathlib import Path

from bundle.build_support import sha256
from orchestr8.release.keys import SigningKey

DEFAULT_KEY = Path("~/.config/orchestr8/private-signing-key.pem")


def read_or_create_key(path: Path) -> SigningKey:
    """Return the key in the file. If the file is missing, create it with a new key, readable only by its owner."""
    if not path.exists():
        path.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.NamedTemporaryFile(dir=path.parent) as new, contextlib.suppress(FileExistsError):
            new.write(SigningKey.generate().private_pem())
            new.flush()
            os.link(new.name, path)  # atomic, so that two concurrent first builds use the same key
    return SigningKey.read(path)


def write_checksums(directory: Path, files: Sequence[Path], key: SigningKey) -> None:
    """Write SHA256SUMS as sha256sum does, its signature as `openssl pkeyutl -rawin` does, and the public key."""
    sums = "".join(f"{sha256(file.read_bytes())}  {file.name}\n" for file in sorted(files)).encode()
    (directory / "SHA256SUMS").write_bytes(sums)
    (directory / "SHA256SUMS.sig").write_bytes(key.sign(sums))
    (directory / "signing-key.pem").write_bytes(key.public_pem())
