"""Store certificates and keys on disk, whole or not at all, with mode 0600 for keys.

The files are ca.crt, ca.key (on masters), tls.crt and tls.key. ca.crt has two certificates while the CA is rotated;
ca.key belongs to the first.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

from orchestr8.pki import ca

AUTHORITIES = "authorities.json"  # on masters whose CA was rotated (authorities.py)
REVOCATIONS = "revoked.json"  # on masters (revocations.py)


@dataclass(frozen=True, slots=True)
class TlsIdentity:
    """Hold a certificate with its key, and the CA that others' certificates must come from. Everything is PEM."""

    ca_pem: bytes
    certificate_pem: bytes
    key_pem: bytes = field(repr=False)


def save_authority(directory: Path, authority: ca.Authority) -> None:
    """Write the CA of a master that is set up anew, and forget those of a cluster that it belonged to before."""
    for name in (AUTHORITIES, REVOCATIONS):
        (directory / name).unlink(missing_ok=True)
    write_private(directory / "ca.key", authority.key_pem)
    write_private(directory / "ca.crt", authority.certificate_pem, mode=0o644)


def load_authority(directory: Path) -> ca.Authority | None:
    """Return the CA of the servers, or None if this host has none. Raise CorruptState if the files cannot be one."""
    key, certificate = directory / "ca.key", directory / "ca.crt"
    if not (key.exists() and certificate.exists()):
        return None
    return ca.load(certificate.read_bytes(), key.read_bytes())


def save_identity(directory: Path, identity: TlsIdentity) -> None:
    """Write the certificate last, so that an identity is complete when its certificate is there."""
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
    """Write a file like ``write_private_pieces``."""
    write_private_pieces(path, (data,), mode)


def write_private_pieces(path: Path, pieces: Iterable[bytes], mode: int = 0o600) -> None:
    """Write a file so that a power cut leaves the old one or the new one.

    What root writes belongs to the owner of the folder. Otherwise a master that runs as its own user could not read the
    token that root put into its state directory with `orchestr8 token`.
    """
    # Whoever may read the file must be able to reach it.
    _make_folder(path.parent, mode=0o700 if mode == 0o600 else 0o755)
    temporary = path.with_name(f".{path.name}.new")
    temporary.unlink(missing_ok=True)
    # Root may write to a folder of another user, so it must never follow a link that is there already.
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW, mode)
    try:
        os.fchmod(descriptor, mode)
        _give_to_owner_of(path.parent, descriptor)
        for piece in pieces:
            remaining = memoryview(piece)
            while remaining:
                remaining = remaining[os.write(descriptor, remaining) :]
        os.fsync(descriptor)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise
    finally:
        os.close(descriptor)
    temporary.replace(path)
    sync_folder(path.parent)


def sync_folder(folder: Path) -> None:
    """Make new and changed names in ``folder`` survive a power cut."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _make_folder(folder: Path, mode: int) -> None:
    """Create a folder and those above it, which other users can pass whatever root's umask is.

    Existing ones stay as they are.
    """
    if folder.is_dir():
        return
    _make_folder(folder.parent, 0o755)
    folder.mkdir(exist_ok=True)
    folder.chmod(mode)
    _give_to_owner_of(folder.parent, folder)


def _give_to_owner_of(folder: Path, made: Path | int) -> None:
    if os.geteuid() == 0:
        owner = folder.stat()
        os.chown(made, owner.st_uid, owner.st_gid)
