"""Issue certificates to hosts that join or renew.

    pki.ca      {}                                             -> {ca_pem}
    node.join   {token_id, secret, name, role, csr_pem, ...}   -> {certificate_pem, ca_pem, masters}
    pki.renew   {certificate_pem, csr_pem}                     -> {certificate_pem, ca_pem}

A master that joins also sends ``address`` and ``held``, and gets ``ca_key_pem``, ``members`` and, if there is one
already, ``recovery_key``. An unknown master is first added as a learner, because the others must know whom to talk to.

One use of a token is spent in one transaction on the replicated state, together with the check that no node of that
name exists. So two masters cannot both accept the last use, and a token cannot take over a node. A master that joins
before the first quorum spends a token of ``BootstrapTokens``. The callers have no certificate yet, so every try counts
(``JoinAttempts``).
"""

from __future__ import annotations

import datetime as dt
import re
from collections import deque
from collections.abc import Callable, Mapping
from typing import Any, Protocol

import msgspec
import trio

from orchestr8.api import codec
from orchestr8.api.cluster.node import Node
from orchestr8.api.config import Secret
from orchestr8.clock import Clock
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
from orchestr8.names import NameGenerator
from orchestr8.pki import ca, certificates, join_tokens
from orchestr8.pki.join_tokens import BootstrapTokens
from orchestr8.pki.trust import Trust
from orchestr8.rpc.service import NODES, RpcPeer, RpcService
from orchestr8.store.command import ABSENT, Compare, Delete, Key, Put, Result, Txn
from orchestr8.store.view import View

EXPIRED_STILL_RENEWED = dt.timedelta(days=365)  # a node that was off for less comes back without an operator
_TRIES_TO_SPEND = 5
_NAME = re.compile(r"[a-z0-9]([-a-z0-9.]{0,61}[a-z0-9])?")


class TokenStore(Protocol):
    """Describe what this service needs of raft.store.ReplicatedStore."""

    def view(self) -> View: ...
    async def propose(self, txn: Txn) -> Result: ...
    async def read_barrier(self) -> int: ...


class MasterDirectory(Protocol):
    """Describe who the masters are; master/masters.py knows."""

    def addresses(self) -> Mapping[str, str]:
        """Return each master's name and the ``host:port`` of its rpc server."""
        ...

    async def admit(self, name: str, address: str, *, held: bool) -> Mapping[str, str]:
        """Add master ``name`` if it is unknown, and return the addresses with its own.

        Raise Conflict, BadRequest, Unavailable.
        """
        ...


class JoinRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Ask for a certificate.

    ``address`` is where a joining master will listen, "" from an older one; with ``held`` it shall stay a learner.
    """

    token_id: str
    secret: str
    name: str
    role: str
    csr_pem: bytes
    address: str = ""
    held: bool = False


class RenewRequest(msgspec.Struct, frozen=True, kw_only=True):
    certificate_pem: bytes
    csr_pem: bytes


class CertificateService:
    """Answer joining and renewing hosts. ``bootstrap`` None means that this master keeps no tokens of its own."""

    def __init__(
        self,
        trust: Trust,
        roster: MasterDirectory,
        store: TokenStore,
        clock: Clock,
        names: NameGenerator,
        bootstrap: BootstrapTokens | None = None,
        recovery_key: Callable[[], str] = lambda: "",
    ) -> None:
        self._trust = trust
        self._roster = roster
        self._store = store
        self._clock = clock
        self._names = names
        self._bootstrap = bootstrap
        self._recovery_key = recovery_key
        self._attempts = JoinAttempts()
        self._log = get_logger()

    def service(self) -> RpcService:
        methods = {"pki.ca": self.hand_out_ca, "node.join": self.join, "pki.renew": self.renew}
        return RpcService(methods, public=methods)

    async def hand_out_ca(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        return {"ca_pem": self._trust.authorities.server.certificate_pem}

    async def join(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        host = peer.address.rpartition(":")[0] or peer.address
        self._attempts.begin(host, self._clock.monotonic_seconds())
        request = msgspec.convert(params, JoinRequest)
        try:
            subject, key = self._read(request)
            members = await self._spend(request)
        except (Unauthenticated, BadRequest, Conflict) as error:
            self._log.warning("join refused", address=host, name=request.name, role=request.role, reason=error.message)
            raise
        self._attempts.forgive(host)
        own = self._trust.authorities
        # A master gets the servers' CA, and what else a rotation needs from the others when it starts.
        issuer = own.server if request.role == "master" else own.signer
        certificate_pem = certificates.issue(
            issuer, key, subject, self._trust.issue_time(subject.name, self._clock.now())
        )
        self._log.info("joined", address=host, name=request.name, role=request.role)
        answer: dict[str, Any] = {
            "certificate_pem": certificate_pem,
            "ca_pem": own.bundle_pem,
            "masters": list(members.values()),
        }
        if request.role == "master":
            answer["ca_key_pem"] = issuer.key_pem
            answer["members"] = dict(members)
            answer["recovery_key"] = self._recovery_key()
        return answer

    async def renew(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        """Renew a node's certificate; a master renews its own.

        The certificate may have expired, but the node must still exist.
        """
        host = peer.address.rpartition(":")[0] or peer.address
        self._attempts.begin(host, self._clock.monotonic_seconds())
        request = msgspec.convert(params, RenewRequest)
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
            raise Unauthenticated("this certificate ended more than a year ago: join again with a new token")
        name = old_info.name.rpartition(":")[2]
        await self._store.read_barrier()
        if self._store.view().get(Node, "", name) is None:
            raise Unauthenticated(f"there is no node {name} any more: join again with a new token")
        self._attempts.forgive(host)
        own, issued_at = self._trust.authorities, self._trust.issue_time(old_info.name, now)
        certificate_pem = certificates.issue(own.signer, csr.public_key, certificates.node(name), issued_at)
        return {"certificate_pem": certificate_pem, "ca_pem": own.bundle_pem}

    def _read(self, request: JoinRequest) -> tuple[certificates.CertificateSubject, ca.PublicKey]:
        if request.role not in join_tokens.ROLES:
            raise BadRequest(f"role is {request.role!r}: use one of {', '.join(join_tokens.ROLES)}")
        if not _NAME.fullmatch(request.name):
            raise BadRequest(f"name is {request.name!r}: use lower-case letters, digits and '-', as in a host name")
        if request.role == "master" and not request.address and request.name not in self._roster.addresses():
            known = ", ".join(sorted(self._roster.addresses()))
            raise BadRequest(
                f"there is no master {request.name!r} yet (there are {known}), and its host runs a version that does"
                f" not say where it will listen: orchestr8 master add {request.name} ADDRESS first"
            )
        csr = certificates.read_request(request.csr_pem)
        if request.role == "worker":
            return certificates.node(request.name), csr.public_key
        return certificates.master(request.name, csr.addresses), csr.public_key

    async def _spend(self, request: JoinRequest) -> Mapping[str, str]:
        """Spend one use of the token, and return the masters' addresses from then on."""
        local = self._bootstrap if request.role == "master" else None
        if local is not None and await trio.to_thread.run_sync(local.knows, request.token_id):
            now = self._clock.now()
            await trio.to_thread.run_sync(local.spend, request.token_id, request.secret, request.name, now)
            return self._roster.addresses()
        key = Key("Secret", join_tokens.NAMESPACE, join_tokens.object_name(request.token_id))
        for _ in range(_TRIES_TO_SPEND):
            await self._store.read_barrier()
            if request.role == "worker" and self._store.view().get(Node, "", request.name) is not None:
                raise Conflict(
                    f"there is a node {request.name} already: choose another name,"
                    f" or remove the old one first with `orchestr8 delete node {request.name}`"
                )
            transaction = self._spend_transaction(key, request)
            members = self._roster.addresses()
            if request.role == "master":  # before the token is spent, so that a refusal here does not cost it
                members = await self._roster.admit(request.name, request.address, held=request.held)
            try:
                await self._propose(transaction)
            except (Conflict, NotFound):
                continue  # another joining host was faster: check again
            return members
        raise Unavailable("too many are joining with this token at once: try again")

    def _spend_transaction(self, key: Key, request: JoinRequest) -> Txn:
        """Return the transaction that takes one use of the token.

        For a worker it also checks that no node has this name.
        """
        stored = self._store.view().stored(*key)
        secret = stored.obj if stored is not None and isinstance(stored.obj, Secret) else None
        remaining = join_tokens.spend(secret, request.secret, request.role, self._clock.now(), request.name)
        assert stored is not None
        compares = [Compare(key, stored.revision)]
        if request.role == "worker":
            compares.append(Compare(Key("Node", "", request.name), ABSENT))
        write = Delete(key) if remaining is None else Put(key, codec.encode(remaining))
        return Txn(f"join-{self._names.uid()}", tuple(compares), (write,))

    async def _propose(self, txn: Txn) -> None:
        try:
            await self._store.propose(txn)
        except OutcomeUnknown:
            await self._store.propose(txn)  # the same request id: applied once, answered with its first result


TRIES = 5
_WINDOW_SECONDS = 60.0
_ADDRESSES_REMEMBERED = 4_096


class JoinAttempts:
    """Count tries from their beginning and forgive them when they succeed, so that parallel guesses count, too."""

    def __init__(self) -> None:
        self._tries: dict[str, deque[float]] = {}

    def begin(self, address: str, monotonic_seconds: float) -> None:
        """Count a try, or raise TooManyRequests, which does not count as one."""
        tries = self._tries.pop(address, None) or deque()
        self._tries[address] = tries  # newest last: the oldest is forgotten first
        while tries and monotonic_seconds - tries[0] >= _WINDOW_SECONDS:
            tries.popleft()
        if len(tries) >= TRIES:
            wait_seconds = int(_WINDOW_SECONDS - (monotonic_seconds - tries[0])) + 1
            raise TooManyRequests(
                f"{TRIES} failed tries a minute from {address}: wait {wait_seconds} s", retry_after_seconds=wait_seconds
            )
        tries.append(monotonic_seconds)
        while len(self._tries) > _ADDRESSES_REMEMBERED:
            del self._tries[next(iter(self._tries))]

    def forgive(self, address: str) -> None:
        tries = self._tries.get(address)
        if tries:
            tries.pop()
