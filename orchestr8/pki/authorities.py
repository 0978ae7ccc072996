"""A master's certificate authorities: normally one, and two during a CA rotation.

    step    trusted     signs clients and tokens    signs servers
    TRUST   old, new    old                         old
    SIGN    old, new    new                         old
    SERVE   old, new    new                         new
    DROP    new         new                         new

Server certificates change last, so that a client that trusts only the old CA can still connect and receive the new one.
See docs/development/design/identity.md.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path

import msgspec
from cryptography import x509

from orchestr8.errors import CorruptState
from orchestr8.pki import ca, files
from orchestr8.pki.ca import Authority


class Step(enum.IntEnum):
    TRUST = 1
    SIGN = 2
    SERVE = 3
    DROP = 4


@dataclass(frozen=True)
class Authorities:
    """The ``current`` CA and, during rotation number ``generation``, the ``incoming`` CA.

    ``retired`` has the certificates (PEM) of the cluster's earlier CAs, oldest first.
    """

    current: Authority
    incoming: Authority | None = None
    generation: int = 0
    step: Step = Step.DROP
    retired: tuple[bytes, ...] = ()

    @property
    def version(self) -> tuple[int, Step]:
        """Return a version that never decreases within a cluster, even when a backup is restored."""
        return self.generation, self.step

    @property
    def newest(self) -> Authority:
        return self.incoming or self.current

    @property
    def signer(self) -> Authority:
        """Return the CA that signs client certificates and tokens."""
        return self.newest if self.step >= Step.SIGN else self.current

    @property
    def server(self) -> Authority:
        """Return the CA that signs server certificates."""
        return self.newest if self.step >= Step.SERVE else self.current

    @cached_property
    def trusted(self) -> tuple[Authority, ...]:
        """Return the trusted CAs. The server CA comes first, because a join token pins the first CA."""
        others = (each for each in (self.current, self.incoming) if each is not None and each is not self.server)
        return (self.server, *others)

    @cached_property
    def certificates(self) -> tuple[x509.Certificate, ...]:
        return tuple(each.certificate for each in self.trusted)

    @cached_property
    def bundle_pem(self) -> bytes:
        return b"".join(each.certificate_pem for each in self.trusted)

    @cached_property
    def retired_names(self) -> frozenset[str]:
        return frozenset(ca.common_name(ca.certificate_from_pem(pem).subject) for pem in self.retired)

    @property
    def lineage(self) -> tuple[bytes, ...]:
        """Return the certificates of all past and present CAs of this cluster, oldest first."""
        return (*self.retired, *(each.certificate_pem for each in (self.current, self.incoming) if each is not None))

    def begun(self, incoming: Authority, generation: int) -> Authorities:
        return replace(self, incoming=incoming, generation=generation, step=Step.TRUST)

    def at_step(self, step: Step) -> Authorities:
        if step < Step.DROP or self.incoming is None:
            return replace(self, step=step)
        return Authorities(self.incoming, None, self.generation, step, (*self.retired, self.current.certificate_pem))


class _Encoded(msgspec.Struct, frozen=True):
    pairs: tuple[tuple[str, str], ...]  # certificate and key of the current CA, then of the incoming one
    generation: int
    step: Step
    retired: tuple[str, ...]


def encode(authorities: Authorities) -> bytes:
    """Encode the CAs with their private keys. Use this only for the pki directory, other masters and backups."""
    held = (each for each in (authorities.current, authorities.incoming) if each is not None)
    pairs = tuple((each.certificate_pem.decode(), each.key_pem.decode()) for each in held)
    retired = tuple(each.decode() for each in authorities.retired)
    return msgspec.json.encode(_Encoded(pairs, authorities.generation, authorities.step, retired))


def decode(data: bytes) -> Authorities:
    """Decode the output of ``encode``. Raises CorruptState."""
    try:
        encoded = msgspec.json.decode(data, type=_Encoded)
        current, *incoming = (ca.load(certificate.encode(), key.encode()) for certificate, key in encoded.pairs)
    except ValueError as error:
        raise CorruptState(f"{files.AUTHORITIES} cannot be read ({error}): copy it from another master") from error
    retired = tuple(each.encode() for each in encoded.retired)
    return Authorities(current, next(iter(incoming), None), encoded.generation, encoded.step, retired)


def load(directory: Path) -> Authorities | None:
    """Return this host's authorities, or None if it is not a master. Raises CorruptState. This call blocks."""
    if (directory / files.AUTHORITIES).exists():
        return decode((directory / files.AUTHORITIES).read_bytes())
    first = files.load_authority(directory)
    return Authorities(first) if first is not None else None


def save(directory: Path, authorities: Authorities) -> None:
    """Write the authorities. This call blocks.

    After the first rotation, a single file is authoritative, because a power loss could come between the writes of two
    files. ca.key and ca.crt are derived from it.
    """
    if authorities.generation:
        files.write_private(directory / files.AUTHORITIES, encode(authorities))
    files.write_private(directory / "ca.key", authorities.server.key_pem)
    files.write_private(directory / "ca.crt", authorities.bundle_pem, mode=0o644)
