"""The client side of joining: exchanges a join token for a host certificate, and renews it automatically.

The host first fetches the cluster's CA over an unverified connection. If the CA's hash does not match the token,
nothing else is sent. A verified connection then carries the secret and a certificate signing request. The private key
never leaves this host.

Certificates are renewed after two thirds of their lifetime. The renewal loop checks the clock at least once an hour, so
a host whose clock was corrected, or that was suspended, renews soon afterwards.
"""

from __future__ import annotations

import datetime as dt
import hmac
import random
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

import msgspec
import trio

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
from orchestr8.rpc.methods import Params, Response, RpcCall
from orchestr8.rpc.methods.certificates import SignedCertificate
from orchestr8.rpc.network import TlsNetwork
from orchestr8.rpc.service import PUBLIC
from orchestr8.util.clock import Clock


@dataclass(frozen=True, slots=True)
class JoinResult:
    """The new identity and the RPC addresses of the ``masters``.

    A master also receives the ``authority``, the ``members`` (name -> address) and the ``recovery_key``. If the key is
    "", the master reads it from the replicated state later.
    """

    identity: TlsIdentity
    masters: tuple[str, ...]
    members: dict[str, str]
    authority: ca.Authority | None = field(default=None, repr=False)
    recovery_key: str = field(default="", repr=False)
    network: dict[str, str] = field(default_factory=dict)  # that section of the master's settings


class JoinRequest(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    token_id: str
    secret: str
    name: str
    role: str
    csr_pem: bytes
    address: str | None = None  # where a joining master will listen
    held: bool | None = None  # the master stays a learner until an operator promotes it


class RenewRequest(msgspec.Struct, frozen=True, kw_only=True):
    certificate_pem: bytes
    csr_pem: bytes


class CaResponse(msgspec.Struct, frozen=True):
    ca_pem: bytes


class JoinResponse(msgspec.Struct, omit_defaults=True):
    certificate_pem: bytes
    ca_pem: bytes
    masters: tuple[str, ...]
    ca_key_pem: bytes | None = None
    members: dict[str, str] = {}
    recovery_key: str | None = None
    network: dict[str, str] = {}


PKI_CA = RpcCall[None, CaResponse]("pki.ca", PUBLIC)
NODE_JOIN = RpcCall[JoinRequest, JoinResponse]("node.join", PUBLIC)
PKI_RENEW = RpcCall[RenewRequest, SignedCertificate]("pki.renew", PUBLIC)


async def join_as_worker(addresses: Sequence[str], token: JoinToken, name: str) -> JoinResult:
    """Join through the first reachable master in ``addresses`` (RPC ``host:port``).

    Raises Unauthenticated, Conflict, TooManyRequests or Unavailable.
    """
    return await _join(addresses, token, "worker", name, certificates.node(name))


async def join_as_master(
    addresses: Sequence[str], token: JoinToken, name: str, own: Sequence[str], *, address: str, held: bool = False
) -> JoinResult:
    """Join as a master.

    ``own`` lists the names and addresses that clients use to reach it, and ``address`` is its RPC ``host:port``. With
    ``held``, it stays a learner until an operator promotes it.
    """
    subject = certificates.master(name, own)
    return await _join(addresses, token, "master", name, subject, address, held)


async def renew(connection: RpcConnection, identity: TlsIdentity) -> TlsIdentity:
    """Return a node's identity with a new certificate for the same key."""
    return _apply_renewal(identity, await PKI_RENEW.call(connection, _renewal(identity)))


async def renew_expired(addresses: Sequence[str], identity: TlsIdentity) -> TlsIdentity:
    """Renew a node certificate that expired while the node was off.

    The connection uses no client certificate. The request itself proves that the node has the key.
    """
    network = TlsNetwork(client=tls_contexts.rpc_client(identity.ca_pem))
    return _apply_renewal(identity, await _call_any(addresses, network, PKI_RENEW, _renewal(identity)))


async def _join(
    addresses: Sequence[str],
    token: JoinToken,
    role: str,
    name: str,
    subject: certificates.CertificateSubject,
    address: str | None = None,
    held: bool | None = None,
) -> JoinResult:
    unverified = TlsNetwork(client=tls_contexts.rpc_client_unverified())
    offered = ca.split_bundle((await _call_any(addresses, unverified, PKI_CA, None)).ca_pem)
    # Trust only the pinned CA, regardless of what else the unverified server sent.
    pinned = next((each for each in offered if hmac.compare_digest(ca.spki_sha256(each), token.ca_sha256)), None)
    if pinned is None:
        raise Unauthenticated(
            f"{', '.join(addresses)} is not the cluster of this token: it has a different CA. Nothing was sent. "
            "Check the address, or request a new token for that cluster"
        )
    key = ca.new_key()
    csr_pem = certificates.signing_request(key, subject)
    params = JoinRequest(
        token_id=token.id, secret=token.secret, name=name, role=role, csr_pem=csr_pem, address=address, held=held
    )
    network = TlsNetwork(client=tls_contexts.rpc_client(pinned))
    response = await _call_any(addresses, network, NODE_JOIN, params)
    identity = TlsIdentity(response.ca_pem, _check_certificate_key(response.certificate_pem, key), ca.key_to_pem(key))
    authority = ca.load(response.ca_pem, response.ca_key_pem) if response.ca_key_pem is not None else None
    return JoinResult(
        identity, response.masters, response.members, authority, response.recovery_key or "", response.network
    )


async def _call_any(
    addresses: Sequence[str], network: TlsNetwork, method: RpcCall[Params, Response], params: Params
) -> Response:
    """Call the first reachable address and return its response."""
    problems = []
    for address in addresses:
        try:
            async with connect(network, address) as connection:
                return await method.call(connection, params)
        except Unavailable as error:
            problems.append(error.message)
    raise Unavailable("; ".join(problems) or "no master address was given")


def _renewal(identity: TlsIdentity) -> RenewRequest:
    old = certificates.read(identity.certificate_pem)
    key = ca.key_from_pem(identity.key_pem)
    csr_pem = certificates.signing_request(key, certificates.CertificateSubject(old.name, old.organisation))
    return RenewRequest(certificate_pem=identity.certificate_pem, csr_pem=csr_pem)


def _apply_renewal(identity: TlsIdentity, response: SignedCertificate) -> TlsIdentity:
    certificate_pem = _check_certificate_key(response.certificate_pem, ca.key_from_pem(identity.key_pem))
    return TlsIdentity(response.ca_pem, certificate_pem, identity.key_pem)


def _check_certificate_key(certificate_pem: bytes, key: ca.PrivateKey) -> bytes:
    if ca.certificate_from_pem(certificate_pem).public_key() != key.public_key():
        raise RemoteProtocolError("the master returned a certificate for a different key")
    return certificate_pem


_LONGEST_SLEEP_SECONDS = 3600.0
_RETRY_SECONDS, _URGENT_RETRY_SECONDS = 600.0, 15.0
# Spread renewals over 5 of the 90 days, so that nodes that joined together do not all renew together.
_JITTER = 5 / 90


def master_identity(
    directory: Path, authorities: Authorities, name: str, addresses: Sequence[str], now: dt.datetime
) -> TlsIdentity:
    """Return a master's identity from disk, or a new one if that is missing, due for renewal or mismatched.

    Call this before listening. A master has the CA's key, so it recovers automatically even after a year offline.
    """
    subject, authority = certificates.master(name, addresses), authorities.server
    stored = load_identity(directory)
    if stored is not None and ca.is_issued_by(authority.certificate, ca.certificate_from_pem(stored.certificate_pem)):
        certificate = certificates.read(stored.certificate_pem)
        fits = certificate.name == subject.name and set(certificate.addresses) == set(subject.addresses)
        # The key is written before the certificate, so a power loss in between leaves a mismatched pair.
        is_pair = not key_pair_problem(stored.certificate_pem, stored.key_pem)
        if fits and is_pair and certificate.not_before <= now < certificate.renew_at:
            return replace(stored, ca_pem=authorities.bundle_pem)
    key = ca.new_key()
    certificate_pem = certificates.issue(authority, key.public_key(), subject, now)
    identity = TlsIdentity(authorities.bundle_pem, certificate_pem, ca.key_to_pem(key))
    save_identity(directory, identity)
    return identity


async def renew_when_due(
    identity: TlsIdentity, renew: Callable[[TlsIdentity], Awaitable[TlsIdentity]], clock: Clock, source: random.Random
) -> None:
    """Renew ``identity`` whenever it is due, forever.

    ``renew`` must also save and activate the new identity. If it fails because the cluster is unreachable, it is
    retried after ten minutes, or sooner if the certificate is not valid.
    """
    log = get_logger()
    due = due_at(identity, source)
    while True:
        remaining_seconds = (due - clock.now()).total_seconds()
        is_usable = not is_out_of_date(identity, clock.now())
        if remaining_seconds > 0 and is_usable:
            await clock.sleep_unless_stepped(min(remaining_seconds, _LONGEST_SLEEP_SECONDS))
            continue
        try:
            identity = await renew(identity)
        except (Unavailable, OutcomeUnknown, TooManyRequests, DeadlineExceeded, Unauthenticated) as error:
            # A master's refusal is final, but a handshake also fails for as long as a clock is wrong.
            if isinstance(error, Unauthenticated) and not isinstance(error.__cause__, trio.BrokenResourceError):
                raise
            log.warning("certificate not renewed yet", reason=error.message)
            await clock.sleep_unless_stepped(_RETRY_SECONDS if is_usable else _URGENT_RETRY_SECONDS)
            continue
        if due_at(identity, source) <= clock.now() or is_out_of_date(identity, clock.now()):
            log.warning("the renewed certificate is already due for renewal: check this host's clock")
            await clock.sleep_unless_stepped(_LONGEST_SLEEP_SECONDS)
        due = due_at(identity, source)
        log.info("certificate renewed", until=certificates.read(identity.certificate_pem).not_after.isoformat())


def is_out_of_date(identity: TlsIdentity, now: dt.datetime) -> bool:
    """Return whether the certificate has expired or is not valid yet, so that only ``renew_expired`` can renew it."""
    certificate = certificates.read(identity.certificate_pem)
    return not certificate.not_before <= now < certificate.not_after


def due_at(identity: TlsIdentity, source: random.Random) -> dt.datetime:
    certificate = certificates.read(identity.certificate_pem)
    return certificate.renew_at + (certificate.not_after - certificate.not_before) * source.uniform(0, _JITTER)
