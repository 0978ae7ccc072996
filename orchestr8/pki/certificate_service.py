"""The RPC service that issues certificates to hosts that join or renew.

    pki.ca      {}                                             -> {ca_pem}
    node.join   {token_id, secret, name, role, csr_pem, ...}   -> {certificate_pem, ca_pem, masters}
    pki.renew   {certificate_pem, csr_pem}                     -> {certificate_pem, ca_pem}

A joining master also sends ``address`` and ``held``, and receives ``ca_key_pem``, ``members``, ``network`` and any
``recovery_key``. An unknown master is first added as a learner, so that the other masters know its address.

One transaction on the replicated state both consumes a use of the token and checks that no node of that name exists.
Two masters therefore cannot both accept the last use, and a token cannot be used to take over a node. The exception
is a token for the name of a node that has not returned since the cluster was restored. A master that joins before the
first quorum uses a token from ``BootstrapTokens``. Callers are not authenticated yet, so their attempts are
rate-limited (``JoinAttempts``).
"""

from __future__ import annotations

import datetime as dt
import re
from collections import deque
from collections.abc import Callable, Mapping
from shlex import quote
from typing import Protocol

import trio

from orchestr8.api.cluster.node import AWAITS_HOST, Node
from orchestr8.api.core.configuration import Secret
from orchestr8.api.encoding import codec
from orchestr8.errors import (
    BadRequest,
    Conflict,
    CorruptState,
    NotFound,
    OutcomeUnknown,
    TooManyRequests,
    Unauthenticated,
    Unavailable,
)
from orchestr8.logs import get_logger
from orchestr8.pki import ca, certificates, join_tokens
from orchestr8.pki.join import NODE_JOIN, PKI_CA, PKI_RENEW, CaResponse, JoinRequest, JoinResponse, RenewRequest
from orchestr8.pki.join_tokens import BootstrapTokens
from orchestr8.pki.trust import Trust
from orchestr8.rpc.methods.certificates import SignedCertificate
from orchestr8.rpc.service import NODES, RpcPeer, RpcService
from orchestr8.store.command import ABSENT, Compare, Delete, Key, Put, Result, Txn
from orchestr8.store.view import View
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator
from orchestr8.util.retries import Attempts

EXPIRED_STILL_RENEWED = dt.timedelta(days=365)  # a node that was off for less than this recovers automatically
_SPEND_ATTEMPTS = 5
_NAME = re.compile(r"[a-z0-9]([-a-z0-9.]{0,61}[a-z0-9])?")


class TokenStore(Protocol):
    """The part of raft.store.ReplicatedStore that this service uses."""

    def view(self) -> View: ...
    async def propose(self, txn: Txn) -> Result: ...
    async def read_barrier(self) -> int: ...


class MasterDirectory(Protocol):
    """The list of masters. master/status/membership.py implements it."""

    def addresses(self) -> Mapping[str, str]:
        """Return the ``host:port`` of each master's RPC server, by name."""
        ...

    def joined_addresses(self) -> Mapping[str, str]:
        """Omit the masters that are only invited, whose addresses may belong to the cluster that was backed up."""
        ...

    async def admit(self, name: str, address: str, *, held: bool) -> Mapping[str, str]:
        """Add master ``name`` if it is unknown, and return all addresses including the new one.

        Raises Conflict, BadRequest or Unavailable.
        """
        ...


class CertificateService:
    """Serves joining and renewing hosts. ``bootstrap`` is None if this master has no local tokens."""

    def __init__(
        self,
        trust: Trust,
        roster: MasterDirectory,
        store: TokenStore,
        clock: Clock,
        names: NameGenerator,
        bootstrap: BootstrapTokens | None = None,
        recovery_key: Callable[[], str] = lambda: "",
        network: dict[str, str] | None = None,
    ) -> None:
        self._trust = trust
        self._roster = roster
        self._store = store
        self._clock = clock
        self._names = names
        self._bootstrap = bootstrap
        self._recovery_key = recovery_key
        self._network = network or {}
        self._attempts = JoinAttempts()
        self._log = get_logger()

    def service(self) -> RpcService:
        return RpcService(
            PKI_CA.handled_by(self.hand_out_ca), NODE_JOIN.handled_by(self.join), PKI_RENEW.handled_by(self.renew)
        )

    async def hand_out_ca(self, peer: RpcPeer, params: None) -> CaResponse:
        return CaResponse(self._trust.authorities.server.certificate_pem)

    async def join(self, peer: RpcPeer, request: JoinRequest) -> JoinResponse:
        host = peer.address.rpartition(":")[0] or peer.address
        self._attempts.begin(host, self._clock.monotonic_seconds())
        try:
            subject, key = self._validate_request(request)
            members = await self._spend(request)
        except (Unauthenticated, BadRequest, Conflict) as error:
            self._log.warning("join refused", address=host, name=request.name, role=request.role, reason=error.message)
            raise
        self._attempts.forgive(host)
        wanted = {*self._roster.joined_addresses(), *([request.name] if request.role == "master" else [])}
        members = {name: address for name, address in members.items() if name in wanted}
        own = self._trust.authorities
        # A master gets the server CA. During a rotation, it fetches the other CA from its peers at startup.
        issuer = own.server if request.role == "master" else own.signer
        certificate_pem = certificates.issue(
            issuer, key, subject, self._trust.issue_time(subject.name, self._clock.now())
        )
        self._log.info("joined", address=host, name=request.name, role=request.role)
        response = JoinResponse(certificate_pem, own.bundle_pem, tuple(members.values()))
        if request.role == "master":
            response.ca_key_pem, response.members = issuer.key_pem, dict(members)
            response.recovery_key = self._recovery_key()
            response.network = self._network
        return response

    async def renew(self, peer: RpcPeer, request: RenewRequest) -> SignedCertificate:
        """Renew a node's certificate. Masters renew their own certificates locally.

        The certificate may have expired, but the node must still exist.
        """
        host = peer.address.rpartition(":")[0] or peer.address
        self._attempts.begin(host, self._clock.monotonic_seconds())
        now = self._clock.now()
        try:
            old_certificate = ca.certificate_from_pem(request.certificate_pem)
        except CorruptState as error:
            raise BadRequest(error.message) from error
        if not any(ca.is_issued_by(each, old_certificate) for each in self._trust.authorities.certificates):
            raise Unauthenticated("this certificate was not issued by the cluster's CA: join again with a new token")
        if self._trust.is_revoked(certificates.as_peer(request.certificate_pem)):
            raise Unauthenticated("this certificate was revoked: join again with a new token")
        old_info = certificates.read(request.certificate_pem)
        csr = certificates.read_request(request.csr_pem)
        if csr.public_key != old_certificate.public_key():
            raise Unauthenticated("csr_pem must be signed by the key of certificate_pem")
        if old_info.organisation != NODES or not old_info.for_clients:
            raise Unauthenticated("only nodes renew here: a master renews its own certificate")
        if now >= old_info.not_after + EXPIRED_STILL_RENEWED:
            raise Unauthenticated("this certificate expired more than a year ago: join again with a new token")
        name = old_info.name.rpartition(":")[2]
        await self._store.read_barrier()
        if self._store.view().get(Node, "", name) is None:
            raise Unauthenticated(f"node {name} no longer exists: join again with a new token")
        self._attempts.forgive(host)
        own, issued_at = self._trust.authorities, self._trust.issue_time(old_info.name, now)
        certificate_pem = certificates.issue(own.signer, csr.public_key, certificates.node(name), issued_at)
        return SignedCertificate(certificate_pem, own.bundle_pem)

    def _validate_request(self, request: JoinRequest) -> tuple[certificates.CertificateSubject, ca.PublicKey]:
        if request.role not in join_tokens.ROLES:
            raise BadRequest(f"invalid role {request.role!r}: use one of {', '.join(join_tokens.ROLES)}")
        if not _NAME.fullmatch(request.name):
            raise BadRequest(
                f"invalid name {request.name!r}: use lower-case letters, digits and '-', as in a host name"
            )
        if request.role == "master" and not request.address and request.name not in self._roster.addresses():
            known = ", ".join(sorted(self._roster.addresses()))
            raise BadRequest(
                f"there is no master {request.name!r} yet (the masters are {known}), and its host runs a version "
                f"that does not report its address: run `orchestr8 master add {quote(request.name)} ADDRESS` first"
            )
        csr = certificates.read_request(request.csr_pem)
        if request.role == "worker":
            return certificates.node(request.name), csr.public_key
        return certificates.master(request.name, csr.addresses), csr.public_key

    async def _spend(self, request: JoinRequest) -> Mapping[str, str]:
        """Consume one use of the token, and return the masters' addresses after the join."""
        local = self._bootstrap if request.role == "master" else None
        if local is not None and await trio.to_thread.run_sync(local.knows, request.token_id):
            now = self._clock.now()
            await trio.to_thread.run_sync(local.spend, request.token_id, request.secret, request.name, now)
            return self._roster.addresses()
        key = Key("Secret", join_tokens.NAMESPACE, join_tokens.object_name(request.token_id))
        attempts = Attempts(
            _SPEND_ATTEMPTS,
            (Conflict, NotFound),
            Unavailable("too many hosts are joining with this token at once: try again"),
        )
        while True:
            await self._store.read_barrier()
            if request.role == "worker":
                self._check_name_is_free(key, request.name)
            transaction = self._spend_transaction(key, request)
            members = self._roster.addresses()
            if request.role == "master":  # admit first, so that a rejection does not use up the token
                members = await self._roster.admit(request.name, request.address or "", held=bool(request.held))
            with attempts:  # another host may use the token concurrently
                await self._propose(transaction)
                return members

    def _check_name_is_free(self, token_key: Key, name: str) -> None:
        """Raise Conflict if a node has this name, unless it awaits its host and the token was created for it."""
        view = self._store.view()
        node, token = view.get(Node, "", name), view.get(Secret, token_key.namespace, token_key.name)
        if node is None:
            return
        if AWAITS_HOST not in node.metadata.annotations:
            raise Conflict(
                f"node {name} already exists: choose another name, or remove the old node first with "
                f"`orchestr8 delete node {quote(name)}`"
            )
        if token is None or token.data.get("name") != name.encode():
            raise Conflict(
                f"node {name} was restored from a backup: to join as that node, use the command that "
                f"`orchestr8 token create --name {quote(name)}` prints"
            )

    def _spend_transaction(self, key: Key, request: JoinRequest) -> Txn:
        """Return the transaction that consumes one use of the token.

        For a worker, it also checks that no node has taken this name meanwhile.
        """
        stored = self._store.view().stored(*key)
        secret = stored.obj if stored is not None and isinstance(stored.obj, Secret) else None
        remaining = join_tokens.spend(secret, request.secret, request.role, self._clock.now(), request.name)
        assert stored is not None
        compares = [Compare(key, stored.revision)]
        if request.role == "worker":
            node = self._store.view().stored("Node", "", request.name)
            compares.append(Compare(Key("Node", "", request.name), node.revision if node else ABSENT))
        write = Delete(key) if remaining is None else Put(key, codec.encode(remaining))
        return Txn(f"join-{self._names.uid()}", tuple(compares), (write,))

    async def _propose(self, txn: Txn) -> None:
        try:
            await self._store.propose(txn)
        except OutcomeUnknown:
            await self._store.propose(txn)  # the request id is the same, so it is applied at most once


TRIES = 5
_WINDOW_SECONDS = 60.0
_TRACKED_ADDRESSES_MAX = 4_096


class JoinAttempts:
    """Rate limit for failed attempts, by address.

    An attempt is counted when it starts and refunded if it succeeds, so that concurrent guesses count too.
    """

    def __init__(self) -> None:
        self._tries: dict[str, deque[float]] = {}

    def begin(self, address: str, monotonic_seconds: float) -> None:
        """Count an attempt, or raise TooManyRequests without counting it."""
        tries = self._tries.pop(address, None) or deque()
        self._tries[address] = tries  # reinsert at the end, so that the least recent address is evicted first
        while tries and monotonic_seconds - tries[0] >= _WINDOW_SECONDS:
            tries.popleft()
        if len(tries) >= TRIES:
            wait_seconds = int(_WINDOW_SECONDS - (monotonic_seconds - tries[0])) + 1
            raise TooManyRequests(
                f"{TRIES} failed attempts in a minute from {address}: wait {wait_seconds} s",
                retry_after_seconds=wait_seconds,
            )
        tries.append(monotonic_seconds)
        while len(self._tries) > _TRACKED_ADDRESSES_MAX:
            del self._tries[next(iter(self._tries))]

    def forgive(self, address: str) -> None:
        tries = self._tries.get(address)
        if tries:
            tries.pop()
