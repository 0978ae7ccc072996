"""Reconciles one master's trusted CAs and revocations with the record, and serves them to the other masters.

    pki.progress      {}   -> MasterProgress
    pki.sync          {}   -> MasterProgress, once this master enforces all revocations made before the call
    pki.authorities   {}   -> the CAs with their keys (pki/authorities.py)

The key of a new CA is sent from master to master over mutual TLS. The trust data on a master's disk never goes
backwards: if a restored backup lacks a rotation or a revocation, the master writes it to the record again.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

import msgspec
import trio

from orchestr8.api.cluster.settings import NAME
from orchestr8.errors import Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master.access import trust_record
from orchestr8.master.access.rotation_state import Participant
from orchestr8.master.access.trust_record import Record
from orchestr8.master.state import object_watch
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.master.state.protocols import AskMasters
from orchestr8.master.trust import rotation
from orchestr8.master.trust.rotation import MASTER, NODE
from orchestr8.pki import authorities, bearer_tokens, revocations
from orchestr8.pki.authorities import Authorities, Step
from orchestr8.pki.revocations import Revocations
from orchestr8.pki.trust import Trust
from orchestr8.raft.store import ReplicatedStore
from orchestr8.rpc.methods import RpcCall
from orchestr8.rpc.service import MASTERS, PeerCertificate, RpcPeer, RpcService
from orchestr8.store.command import Key
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator
from orchestr8.util.wakeup import next_tick

_SETTINGS = Key("ClusterSettings", "", NAME)
_RETRY_SECONDS = 1.0
DISK_RETRY_SECONDS = 10.0
_RECONCILE_TIMEOUT_SECONDS = 10.0  # timeout for one reconcile, after which it is retried
_ISOLATED_SECONDS = 3.0
_CONTACT_SECONDS = 5.0


class TrustStorage(Protocol):
    """A master's trust data on its host (tls.py). The methods raise OSError."""

    api_names: tuple[str, ...]

    @property
    def certificate(self) -> PeerCertificate: ...
    async def use_authorities(self, authorities: Authorities) -> None: ...
    async def use_api_names(self, names: tuple[str, ...]) -> None: ...
    async def save_revocations(self, revoked: Revocations) -> None: ...


class OtherMasters(Protocol):
    """The part of master.nodes.sessions.WorkerSessions that is used here."""

    @property
    def ask_masters(self) -> AskMasters: ...
    def check_master(self, peer: RpcPeer) -> None: ...


class MasterProgress(msgspec.Struct, frozen=True, kw_only=True):
    """A master's progress in a rotation, and the clients that it has seen.

    ``newest`` is the fingerprint of its newest CA, ``at`` is its Unix time, and ``problem`` is the reason why it cannot
    proceed. ``clients`` are the certificates that its API has accepted, and ``pods`` are the UIDs of the pods whose
    tokens it has verified.
    """

    master: str
    generation: int
    step: Step
    newest: str
    at: float
    problem: str = ""
    certificate: PeerCertificate | None = None
    clients: tuple[PeerCertificate, ...] = ()
    pods: tuple[str, ...] = ()


PROGRESS = RpcCall[None, MasterProgress]("pki.progress", MASTERS)
SYNC = RpcCall[None, MasterProgress]("pki.sync", MASTERS)  # follows a read barrier
AUTHORITIES = RpcCall[None, bytes]("pki.authorities", MASTERS)


def describe_disk_problem(error: OSError) -> str:
    return f"its pki directory cannot be written: {error.strerror or error}"


class TrustKeeper:
    """Keeps this master in sync with the record. If ``storage`` is None, nothing is persisted."""

    def __init__(
        self,
        trust: Trust,
        store: ReplicatedStore,
        others: OtherMasters,
        storage: TrustStorage | None,
        clock: Clock,
        names: NameGenerator,
    ) -> None:
        self.trust = trust
        self.store = store
        self.clock = clock
        self._others = others
        self._storage = storage
        self._names = names
        self._saved = trust.revoked
        self._problem = ""
        self._adopting = trio.Lock()

    async def run(self) -> None:
        """Keep this master's CAs, revocations and certificate names up to date, until cancelled."""
        async with trio.open_nursery() as nursery:
            if self._storage is not None:
                nursery.start_soon(self._follow_api_names, self._storage)
            await self._follow_record()

    async def _follow_api_names(self, storage: TrustStorage) -> None:
        while True:
            if cluster_settings(self.store.view()).spec.api.hosts == storage.api_names:
                await object_watch.wait_changed(self.store, _SETTINGS, self.store.revision)
                continue
            try:
                await self.store.read_barrier()  # after a restart, the state can be older than the saved names
                await storage.use_api_names(cluster_settings(self.store.view()).spec.api.hosts)
            except OSError as error:
                get_logger().error("cannot save a certificate with the names in spec.api; will retry", why=str(error))
                await trio.sleep(DISK_RETRY_SECONDS)
            except Orchestr8Error:
                await trio.sleep(_RETRY_SECONDS)

    async def _follow_record(self) -> None:
        """Reconcile forever. Between rotations, wake only when the record changes or the leader is lost."""
        while True:
            since, is_settled = self.store.revision, False
            try:
                with trio.move_on_after(_RECONCILE_TIMEOUT_SECONDS):
                    is_settled = await self._reconcile()
                self._problem = ""
            except OSError as error:
                if not self._problem:
                    get_logger().error("cannot save certificates on this disk", why=str(error))
                self._problem = describe_disk_problem(error)
            except Orchestr8Error as error:
                get_logger().debug("certificates not synchronised yet", why=error.message)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._cancel_when_due, nursery.cancel_scope, is_settled)
                await object_watch.wait_changed(self.store, trust_record.KEY, since)
                nursery.cancel_scope.cancel()

    async def _cancel_when_due(self, scope: trio.CancelScope, is_settled: bool) -> None:
        await trio.sleep(_RETRY_SECONDS)
        while True:
            if not is_settled or self._is_isolated():
                scope.cancel()
            await trio.sleep_until(next_tick(_CONTACT_SECONDS))

    async def adopt(self, newer: Authorities) -> None:
        """Switch to ``newer`` unless this master is already further. Raises OSError, in which case nothing changes."""
        async with self._adopting:
            if newer.version <= self.trust.authorities.version:
                return
            with trio.CancelScope(shield=True):  # the disk, TLS contexts and memory must stay consistent
                if self._storage is not None:
                    await self._storage.use_authorities(newer)
                self.trust.use(newer, self.trust.revoked)
        get_logger().info("completed a step of the CA rotation", step=newer.step.name, ca=newer.newest.name)

    async def update(self, change: Callable[[Record], Record]) -> Record:
        """Change the record like ``record.update``."""
        return await trust_record.update(self.store, change, self.clock, self._names)

    async def ask_all(self, method: RpcCall[None, MasterProgress]) -> dict[str, MasterProgress]:
        """Return the progress of this master and of all others that respond to ``method`` (PROGRESS or SYNC)."""
        answers = await self._others.ask_masters(method, None)
        return {each.master: each for each in (self._progress(), *answers)}

    def hosts(self) -> list[Participant]:
        connected = {self.store.node_id, *self.store.connected}
        return rotation.hosts_of(self.store.view(), self.store.members(), connected)

    def refuses(self, peer: RpcPeer) -> bool:
        """Return whether a peer on the RPC port must lose its roles.

        A host that has confirmed its new certificate may keep an older connection, so that its streams are not
        interrupted.
        """
        if peer.certificate is None or not peer.roles:
            return False
        if self.trust.is_revoked(peer.certificate):
            return True
        if peer.certificate.issuer not in self.trust.authorities.retired_names:
            return False
        last = trust_record.read(self.store.view()).rotation
        host = Participant(MASTER if MASTERS in peer.roles else NODE, peer.short_name)
        return last is None or not last.has_confirmed(host, Step.SIGN)

    async def wait_changed(self) -> None:
        await self.trust.wait_changed()

    def service(self) -> RpcService:
        async def progress(peer: RpcPeer, _params: None) -> MasterProgress:
            self._others.check_master(peer)
            return self._progress()

        async def sync(peer: RpcPeer, params: None) -> MasterProgress:
            await self.store.read_barrier()
            return await progress(peer, params)

        async def serve_authorities(peer: RpcPeer, _params: None) -> bytes:
            self._others.check_master(peer)
            return authorities.encode(self.trust.authorities)

        return RpcService(
            PROGRESS.handled_by(progress), SYNC.handled_by(sync), AUTHORITIES.handled_by(serve_authorities)
        )

    def _progress(self) -> MasterProgress:
        self._merge_revocations()
        own = self.trust.authorities
        return MasterProgress(
            master=self.store.node_id,
            generation=own.generation,
            step=own.step,
            newest=own.newest.fingerprint,
            at=self.clock.now().timestamp(),
            problem=self._problem,
            certificate=self._storage.certificate if self._storage is not None else None,
            clients=tuple(self.trust.seen.values()),
            pods=tuple(bearer_tokens.pods_seen()),
        )

    def _merge_revocations(self) -> None:
        stored = trust_record.read(self.store.view()).revoked
        revoked = revocations.merged(self.trust.revoked, stored, self.clock.settled_now())
        if revoked != self.trust.revoked:
            self.trust.use(self.trust.authorities, revoked)

    async def _reconcile(self) -> bool:
        """Apply the record to this master. Return whether there is nothing more to do until the record changes."""
        self._merge_revocations()
        if self._storage is not None and (revoked := self.trust.revoked) != self._saved:
            await self._storage.save_revocations(revoked)
            self._saved = revoked
        wanted, own = trust_record.read(self.store.view()).rotation, self.trust.authorities
        is_behind = wanted is not None and wanted.version > own.version
        if (
            wanted is not None
            and is_behind
            and (wanted.generation, wanted.new) == (own.generation, own.newest.fingerprint)
        ):
            await self.adopt(own.at_step(wanted.step))
        elif is_behind or self._is_isolated():
            await self._fetch_authorities()
        stored = trust_record.read(self.store.view())
        if self._merge_local_state(stored) != stored:
            await self.update(self._merge_local_state)
        own = self.trust.authorities
        return wanted is None or wanted.version <= own.version

    async def _fetch_authorities(self) -> None:
        """Fetch the CAs from a master that is further in the rotation.

        A master that missed SIGN or DROP cannot receive the record through Raft, because either it rejects its peers'
        client certificates or they reject its server certificate. Its own outgoing calls still work.
        """
        masters = (await self.ask_all(PROGRESS)).values()
        if any((each.generation, each.step) > self.trust.authorities.version for each in masters):
            for answer in await self._others.ask_masters(AUTHORITIES, None):
                await self.adopt(authorities.decode(answer))

    def _is_isolated(self) -> bool:
        seconds = self.store.last_contact_seconds
        return seconds is None or seconds > _ISOLATED_SECONDS

    def _merge_local_state(self, stored: Record) -> Record:
        """Return the record with the rotation and revocations that this master has but a restored backup lacked."""
        now = self.clock.now()
        return msgspec.structs.replace(
            stored,
            rotation=rotation.restored(stored.rotation, self.trust.authorities, now),
            revoked=revocations.merged(stored.revoked, self.trust.revoked, self.clock.settled_now()),
        )
