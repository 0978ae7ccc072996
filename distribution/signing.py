"""Find the key that a build signs with, and sign the checksums of what it has made."""

from __future__ import annotations

import contextlib
import os
import tempfile
from collections.abc import Sequence
from pathlib import Path

from distribution.workshop import sha256
from orchestr8.release.keys import SigningKey

DEFAULT_KEY = Path("~/.config/orchestr8/private-signing-key.pem")


def read_or_make(path: Path) -> SigningKey:
    """Return the key in the file, which is made, for its owner only, if it is not there."""
    if not path.exists():
        path.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.NamedTemporaryFile(dir=path.parent) as new, contextlib.suppress(FileExistsError):
            new.write(SigningKey.generate().private_pem())
            new.flush()
            os.link(new.name, path)  # of two first builds, both get the same key
    return SigningKey.read(path)


def write_checksums(folder: Path, files: Sequence[Path], key: SigningKey) -> None:
    """Write SHA256SUMS as sha256sum does, its signature as `openssl pkeyutl -rawin` does, and the public key."""
    sums = "".join(f"{sha256(file.read_bytes())}  {file.name}\n" for file in sorted(files)).encode()
    (folder / "SHA256SUMS").write_bytes(sums)
    (folder / "SHA256SUMS.sig").write_bytes(key.sign(sums))
    (folder / "signing-key.pem").write_bytes(key.public_pem())
