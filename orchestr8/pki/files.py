"""Stores certificates and keys on disk atomically, with mode 0600 for keys.

The files are ca.crt, ca.key (on masters), tls.crt and tls.key. During a CA rotation ca.crt contains two certificates,
and ca.key belongs to the first.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

from orchestr8.pki import ca
from orchestr8.util.atomic_files import replacing

AUTHORITIES = "authorities.json"  # on masters whose CA was rotated (authorities.py)
REVOCATIONS = "revoked.json"  # on masters (revocations.py)


@dataclass(frozen=True, slots=True)
class TlsIdentity:
    """A certificate, its key, and the CA that peers' certificates must come from, all in PEM."""

    ca_pem: bytes
    certificate_pem: bytes
    key_pem: bytes = field(repr=False)


def save_authority(directory: Path, authority: ca.Authority) -> None:
    """Write the CA of a newly initialised master, and delete the trust data of any previous cluster."""
    for name in (AUTHORITIES, REVOCATIONS):
        (directory / name).unlink(missing_ok=True)
    write_private(directory / "ca.key", authority.key_pem)
    write_private(directory / "ca.crt", authority.certificate_pem, mode=0o644)


def load_authority(directory: Path) -> ca.Authority | None:
    """Return the server CA, or None if this host has none. Raises CorruptState if the files are invalid."""
    key, certificate = directory / "ca.key", directory / "ca.crt"
    if not (key.exists() and certificate.exists()):
        return None
    return ca.load(certificate.read_bytes(), key.read_bytes())


def save_identity(directory: Path, identity: TlsIdentity) -> None:
    """Write an identity. The certificate is written last, so that its presence means that the identity is complete."""
    write_private(directory / "tls.key", identity.key_pem)
    write_private(directory / "ca.crt", identity.ca_pem, mode=0o644)
    write_private(directory / "tls.crt", identity.certificate_pem, mode=0o644)


def load_identity(directory: Path) -> TlsIdentity | None:
    """Return this host's identity, or None if it has not joined yet."""
    paths = [directory / "ca.crt", directory / "tls.crt", directory / "tls.key"]
    if not all(path.exists() for path in paths):
        return None
    ca_pem, certificate_pem, key_pem = (path.read_bytes() for path in paths)
    return TlsIdentity(ca_pem, certificate_pem, key_pem)


def write_private(path: Path, data: bytes, mode: int = 0o600) -> None:
    """Write a file like ``write_private_chunks``."""
    write_private_chunks(path, (data,), mode)


def write_private_chunks(path: Path, pieces: Iterable[bytes], mode: int = 0o600) -> None:
    """Write a file atomically, so that a power loss leaves either the old or the new content.

    A file that root writes is given to the owner of its directory. Otherwise a master that runs as its own user could
    not read a token that root created in its state directory with `orchestr8 token`.
    """
    # A world-readable file needs a world-accessible directory.
    _create_directory(path.parent, mode=0o700 if mode == 0o600 else 0o755)
    with replacing(path, mode) as file:
        _give_to_owner_of(path.parent, file.fileno())
        file.writelines(pieces)


def _create_directory(directory: Path, mode: int) -> None:
    """Create a directory and any missing parents. The parents get mode 0755 regardless of the umask.

    Existing directories are not changed.
    """
    if directory.is_dir():
        return
    _create_directory(directory.parent, 0o755)
    directory.mkdir(exist_ok=True)
    directory.chmod(mode)
    _give_to_owner_of(directory.parent, directory)


def _give_to_owner_of(directory: Path, created: Path | int) -> None:
    if os.geteuid() == 0:
        owner = directory.stat()
        os.chown(created, owner.st_uid, owner.st_gid)
