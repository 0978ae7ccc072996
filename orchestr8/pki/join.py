"""Join a cluster: turn a one-line token into a certificate of this host, and renew that without an operator.

First an unverified connection fetches the cluster's CA. Unless its hash is the one in the token, nothing of ours is
sent. Then a verified connection carries the secret and a certificate request, whose key never leaves this host.

Certificates are renewed when two thirds of their life are over. Every wait ends within an hour and checks the clock
again, so that a host whose clock was wrong, or that slept, renews soon after.
"""

from __future__ import annotations

import datetime as dt
import hmac
import random
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, TypeVar

import msgspec
import trio

from orchestr8.clock import Clock
from orchestr8.errors import (
    DeadlineExceeded,
    OutcomeUnknown,
    RemoteProtocolError,
    TooManyRequests,
    Unauthenticated,
    Unavailable,
)
from orchestr8.logs import get_logger
from orchestr8.pki import ca, certificates, tls_contexts
from orchestr8.pki.authorities import Authorities
from orchestr8.pki.certificates import key_pair_problem
from orchestr8.pki.files import TlsIdentity, load_identity, save_identity
from orchestr8.pki.join_tokens import JoinToken
from orchestr8.rpc.connection import RpcConnection, connect
from orchestr8.rpc.network import TlsNetwork


@dataclass(frozen=True, slots=True)
class JoinResult:
    """Hold the new identity and the rpc addresses of the ``masters``.

    A master also gets the ``authority``, the ``members`` (name -> address) and the ``recovery_key``, which may be "":
    then it finds the key in the state.
    """

    identity: TlsIdentity
    masters: tuple[str, ...]
    members: dict[str, str]
    authority: ca.Authority | None = field(default=None, repr=False)
    recovery_key: str = field(default="", repr=False)


async def join_as_worker(addresses: Sequence[str], token: JoinToken, name: str) -> JoinResult:
    """Join through the first of the masters (rpc ``host:port``) that answers.

    Raise Unauthenticated, Conflict, TooManyRequests or Unavailable.
    """
    return await _join(addresses, token, "worker", name, certificates.node(name))


async def join_as_master(
    addresses: Sequence[str], token: JoinToken, name: str, own: Sequence[str], *, address: str, held: bool = False
) -> JoinResult:
    """Join as a master.

    Clients call it by the names and addresses in ``own``; its rpc server is at ``address`` (``host:port``). With
    ``held`` it stays a learner until somebody promotes it.
    """
    subject = certificates.master(name, own)
    return await _join(addresses, token, "master", name, subject, {"address": address, "held": held})


async def renew(connection: RpcConnection, identity: TlsIdentity) -> TlsIdentity:
    """Return a node's identity with a new certificate for the same key."""
    return _renewed(identity, await connection.call("pki.renew", _renewal(identity)))


async def renew_expired(addresses: Sequence[str], identity: TlsIdentity) -> TlsIdentity:
    """Renew the certificate of a node that expired while it was off.

    The request goes without the certificate, and proves that the node has its key.
    """
    network = TlsNetwork(client=tls_contexts.rpc_client(identity.ca_pem))
    return _renewed(identity, await _ask(addresses, network, "pki.renew", _renewal(identity)))


class _CaAnswer(msgspec.Struct, frozen=True):
    ca_pem: bytes


class _JoinAnswer(msgspec.Struct, frozen=True, kw_only=True):
    certificate_pem: bytes
    ca_pem: bytes
    masters: tuple[str, ...]
    ca_key_pem: bytes | None = None
    members: dict[str, str] = {}
    recovery_key: str = ""


class _RenewAnswer(msgspec.Struct, frozen=True, kw_only=True):
    certificate_pem: bytes
    ca_pem: bytes


async def _join(
    addresses: Sequence[str],
    token: JoinToken,
    role: str,
    name: str,
    subject: certificates.CertificateSubject,
    more: Mapping[str, Any] | None = None,
) -> JoinResult:
    unverified = TlsNetwork(client=tls_contexts.rpc_client_unverified())
    offered = ca.split_bundle(_read(await _ask(addresses, unverified, "pki.ca", None), _CaAnswer).ca_pem)
    # Only the pinned one is trusted, whatever else an unverified server sends with it.
    pinned = next((each for each in offered if hmac.compare_digest(ca.spki_sha256(each), token.ca_sha256)), None)
    if pinned is None:
        raise Unauthenticated(
            f"{', '.join(addresses)} is not the cluster of this token: its CA is another one."
            " Nothing was sent. Check the address, or ask for a new token of that cluster"
        )
    key = ca.new_key()
    params = {
        "token_id": token.id,
        "secret": token.secret,
        "name": name,
        "role": role,
        "csr_pem": certificates.signing_request(key, subject),
        **(more or {}),
    }
    network = TlsNetwork(client=tls_contexts.rpc_client(pinned))
    answer = _read(await _ask(addresses, network, "node.join", params), _JoinAnswer)
    identity = TlsIdentity(answer.ca_pem, _own(answer.certificate_pem, key), ca.key_to_pem(key))
    authority = ca.load(answer.ca_pem, answer.ca_key_pem) if answer.ca_key_pem is not None else None
    return JoinResult(identity, answer.masters, answer.members, authority, answer.recovery_key)


async def _ask(addresses: Sequence[str], network: TlsNetwork, method: str, params: Any) -> Any:
    """Return the answer of the first address that can be reached."""
    problems = []
    for address in addresses:
        try:
            async with connect(network, address) as connection:
                return await connection.call(method, params)
        except Unavailable as error:
            problems.append(error.message)
    raise Unavailable("; ".join(problems) or "no address of a master was given")


def _renewal(identity: TlsIdentity) -> dict[str, bytes]:
    old = certificates.read(identity.certificate_pem)
    key = ca.key_from_pem(identity.key_pem)
    csr_pem = certificates.signing_request(key, certificates.CertificateSubject(old.name, old.organisation))
    return {"certificate_pem": identity.certificate_pem, "csr_pem": csr_pem}


def _renewed(identity: TlsIdentity, value: Any) -> TlsIdentity:
    answer = _read(value, _RenewAnswer)
    certificate_pem = _own(answer.certificate_pem, ca.key_from_pem(identity.key_pem))
    return TlsIdentity(answer.ca_pem, certificate_pem, identity.key_pem)


def _own(certificate_pem: bytes, key: ca.PrivateKey) -> bytes:
    if ca.certificate_from_pem(certificate_pem).public_key() != key.public_key():
        raise RemoteProtocolError("the master answered with a certificate for another key")
    return certificate_pem


_Answer = TypeVar("_Answer", _CaAnswer, _JoinAnswer, _RenewAnswer)


def _read(value: Any, shape: type[_Answer]) -> _Answer:
    try:
        return msgspec.convert(value, shape)
    except msgspec.ValidationError as error:
        raise RemoteProtocolError(f"the master's answer is not understood: {error}") from error


_LONGEST_SLEEP_SECONDS = 3600.0
_RETRY_SECONDS = 600.0
# Nodes that joined on the same day shall not all renew on the same day: they spread over 5 of 90 days.
_JITTER = 5 / 90


def master_identity(
    directory: Path, authorities: Authorities, name: str, addresses: Sequence[str], now: dt.datetime
) -> TlsIdentity:
    """Return a master's identity: the one on disk, or a new one if that is missing, due for renewal or does not fit.

    Call it before listening. A master that was off for a year comes back by itself, because it holds the CA.
    """
    subject, authority = certificates.master(name, addresses), authorities.server
    stored = load_identity(directory)
    if stored is not None and ca.is_issued_by(authority.certificate, ca.certificate_from_pem(stored.certificate_pem)):
        certificate = certificates.read(stored.certificate_pem)
        fits = certificate.name == subject.name and set(certificate.addresses) == set(subject.addresses)
        # The key is written before the certificate: a power cut in between leaves two that do not belong together.
        is_pair = not key_pair_problem(stored.certificate_pem, stored.key_pem)
        if fits and is_pair and certificate.not_before <= now < certificate.renew_at:
            return replace(stored, ca_pem=authorities.bundle_pem)
    key = ca.new_key()
    certificate_pem = certificates.issue(authority, key.public_key(), subject, now)
    identity = TlsIdentity(authorities.bundle_pem, certificate_pem, ca.key_to_pem(key))
    save_identity(directory, identity)
    return identity


async def renew_when_due(
    identity: TlsIdentity,
    renew: Callable[[TlsIdentity], Awaitable[TlsIdentity]],
    clock: Clock,
    source: random.Random,
) -> None:
    """Renew ``identity`` whenever it is due, for ever.

    ``renew`` also saves and uses the new one. It may raise what an unreachable cluster raises, and is then called
    again ten minutes later.
    """
    log = get_logger()
    due = due_at(identity, source)
    while True:
        remaining_seconds = (due - clock.now()).total_seconds()
        if remaining_seconds > 0:
            await trio.sleep(min(remaining_seconds, _LONGEST_SLEEP_SECONDS))
            continue
        try:
            identity = await renew(identity)
        except (Unavailable, OutcomeUnknown, TooManyRequests, DeadlineExceeded) as error:
            log.warning("certificate not renewed yet", reason=error.message)
            await trio.sleep(_RETRY_SECONDS)
            continue
        if due_at(identity, source) <= clock.now():
            log.warning("the renewed certificate is due already: is this host's clock right?")
            await trio.sleep(_LONGEST_SLEEP_SECONDS)
        due = due_at(identity, source)
        log.info("certificate renewed", until=certificates.read(identity.certificate_pem).not_after.isoformat())


def is_expired(identity: TlsIdentity, now: dt.datetime) -> bool:
    """Tell whether the certificate has expired; then ``join.renew_expired`` is the only way back in."""
    return now >= certificates.read(identity.certificate_pem).not_after


def due_at(identity: TlsIdentity, source: random.Random) -> dt.datetime:
    certificate = certificates.read(identity.certificate_pem)
    return certificate.renew_at + (certificate.not_after - certificate.not_before) * source.uniform(0, _JITTER)
