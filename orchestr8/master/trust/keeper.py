"""Keep one master's trust as the record says, and answer the other masters about it.

    pki.progress      {}   -> MasterProgress
    pki.sync          {}   -> MasterProgress, once this master refuses what was revoked before the call
    pki.authorities   {}   -> the CAs with their keys (pki/authorities.py)

The key of a new CA goes from master to master over mutual TLS, as the first one does at a join. A master's disk never
goes back: where a restored backup knows less of rotations or revocations, the record is written again.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Protocol

import msgspec
import trio

from orchestr8.clock import Clock
from orchestr8.errors import Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master import watching
from orchestr8.master.trust import record, rotation
from orchestr8.master.trust.record import Record
from orchestr8.master.trust.rotation import MASTER, NODE, Participant
from orchestr8.names import NameGenerator
from orchestr8.pki import authorities, bearer_tokens, revocations
from orchestr8.pki.authorities import Authorities, Step
from orchestr8.pki.revocations import Revocations
from orchestr8.pki.trust import Trust
from orchestr8.raft.store import ReplicatedStore
from orchestr8.rpc.service import MASTERS, PeerCertificate, RpcPeer, RpcService
from orchestr8.wakeup import next_tick

PROGRESS, SYNC, _AUTHORITIES = "pki.progress", "pki.sync", "pki.authorities"
_RETRY_SECONDS = 1.0
_LOOK_SECONDS = 10.0  # then the masters or the disk are asked anew
_CUT_OFF_SECONDS = 3.0
_CONTACT_SECONDS = 5.0


class KeyFolder(Protocol):
    """Keep a master's trust on its host (tls.py). Both methods raise OSError."""

    @property
    def certificate(self) -> PeerCertificate: ...
    async def use_authorities(self, authorities: Authorities) -> None: ...
    async def save_revocations(self, revoked: Revocations) -> None: ...


class OtherMasters(Protocol):
    """Describe what is needed of master.nodes.sessions.WorkerSessions."""

    @property
    def ask_masters(self) -> Callable[[str], Awaitable[list[Any]]]: ...
    def check_master(self, peer: RpcPeer) -> None: ...


class MasterProgress(msgspec.Struct, frozen=True, kw_only=True):
    """Tell how far a master is, and what it has seen.

    ``newest`` is the fingerprint of its newest CA, ``at`` its clock in seconds, ``problem`` why it cannot follow.
    ``clients`` are the certificates that its API has accepted, ``pods`` the uids of those whose tokens it has checked.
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


class TrustKeeper:
    """Follow the record. ``folder`` None keeps everything in memory."""

    def __init__(
        self,
        trust: Trust,
        store: ReplicatedStore,
        others: OtherMasters,
        folder: KeyFolder | None,
        clock: Clock,
        names: NameGenerator,
    ) -> None:
        self.trust = trust
        self.store = store
        self.clock = clock
        self._others = others
        self._folder = folder
        self._names = names
        self._saved = trust.revoked
        self._problem = ""
        self._adopting = trio.Lock()

    async def run(self) -> None:
        """Follow the record for ever. Between rotations it waits for a change of it, or for the loss of the leader."""
        while True:
            since, is_settled = self.store.revision, False
            try:
                with trio.move_on_after(_LOOK_SECONDS):
                    is_settled = await self._follow()
                self._problem = ""
            except OSError as error:
                if not self._problem:
                    get_logger().error("certificates cannot be kept on this disk", why=str(error))
                self._problem = f"its key folder cannot be written: {error.strerror or error}"
            except Orchestr8Error as error:
                get_logger().debug("certificates not settled", why=error.message)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._cancel_when_due, nursery.cancel_scope, is_settled)
                await watching.wait_changed(self.store, record.KEY, since)
                nursery.cancel_scope.cancel()

    async def _cancel_when_due(self, scope: trio.CancelScope, is_settled: bool) -> None:
        await trio.sleep(_RETRY_SECONDS)
        while True:
            if not is_settled or self._is_cut_off():
                scope.cancel()
            await trio.sleep_until(next_tick(_CONTACT_SECONDS))

    async def adopt(self, newer: Authorities) -> None:
        """Use ``newer`` from now on, unless this master is further. Raise OSError: then nothing has changed."""
        async with self._adopting:
            if newer.version <= self.trust.authorities.version:
                return
            with trio.CancelScope(shield=True):  # disk, TLS and memory must agree
                if self._folder is not None:
                    await self._folder.use_authorities(newer)
                self.trust.use(newer, self.trust.revoked)
        get_logger().info("a step of the CA's rotation is done", step=newer.step.name, ca=newer.newest.name)

    async def update(self, change: Callable[[Record], Record]) -> Record:
        """Change the record like ``record.update``."""
        return await record.update(self.store, change, self.clock, self._names)

    async def ask_all(self, method: str) -> dict[str, MasterProgress]:
        """Return this master's progress, and by PROGRESS or SYNC that of the others that answer."""
        answers = [msgspec.convert(each, MasterProgress) for each in await self._others.ask_masters(method)]
        return {each.master: each for each in (self._progress(), *answers)}

    def hosts(self) -> list[Participant]:
        connected = {self.store.node_id, *self.store.connected}
        return rotation.hosts_of(self.store.view(), self.store.members(), connected)

    def refuses(self, peer: RpcPeer) -> bool:
        """Tell whether a peer on the RPC port has lost its roles.

        A host that has confirmed its new certificate may keep a connection from before, with the streams on it.
        """
        if peer.certificate is None or not peer.roles:
            return False
        if self.trust.is_revoked(peer.certificate):
            return True
        if peer.certificate.issuer not in self.trust.authorities.retired_names:
            return False
        last = record.read(self.store.view()).rotation
        host = Participant(MASTER if MASTERS in peer.roles else NODE, peer.short_name)
        return last is None or not last.has_confirmed(host, Step.SIGN)

    async def wait_changed(self) -> None:
        await self.trust.wait_changed()

    def service(self) -> RpcService:
        async def progress(peer: RpcPeer, _params: Any) -> Any:
            self._others.check_master(peer)
            return msgspec.to_builtins(self._progress())

        async def sync(peer: RpcPeer, params: Any) -> Any:
            await self.store.read_barrier()
            return await progress(peer, params)

        async def hand_out(peer: RpcPeer, _params: Any) -> bytes:
            self._others.check_master(peer)
            return authorities.encode(self.trust.authorities)

        return RpcService({PROGRESS: progress, SYNC: sync, _AUTHORITIES: hand_out}, roles=(MASTERS,))

    def _progress(self) -> MasterProgress:
        self._take_revocations()
        own = self.trust.authorities
        return MasterProgress(
            master=self.store.node_id,
            generation=own.generation,
            step=own.step,
            newest=own.newest.fingerprint,
            at=self.clock.now().timestamp(),
            problem=self._problem,
            certificate=self._folder.certificate if self._folder is not None else None,
            clients=tuple(self.trust.seen.values()),
            pods=tuple(bearer_tokens.pods_seen()),
        )

    def _take_revocations(self) -> None:
        revoked = revocations.merged(self.trust.revoked, record.read(self.store.view()).revoked, self.clock.now())
        if revoked != self.trust.revoked:
            self.trust.use(self.trust.authorities, revoked)

    async def _follow(self) -> bool:
        """Do what the record asks for, and tell whether nothing is left to do until it changes."""
        self._take_revocations()
        if self._folder is not None and (revoked := self.trust.revoked) != self._saved:
            await self._folder.save_revocations(revoked)
            self._saved = revoked
        wanted, own = record.read(self.store.view()).rotation, self.trust.authorities
        is_behind = wanted is not None and wanted.version > own.version
        if (
            wanted is not None
            and is_behind
            and (wanted.generation, wanted.new) == (own.generation, own.newest.fingerprint)
        ):
            await self.adopt(own.at_step(wanted.step))
        elif is_behind or self._is_cut_off():
            await self._fetch()
        stored = record.read(self.store.view())
        if self._completed(stored) != stored:
            await self.update(self._completed)
        own = self.trust.authorities
        return wanted is None or wanted.version <= own.version

    async def _fetch(self) -> None:
        """Take the CAs of a master that is further.

        The record cannot reach a master that has missed SIGN or the drop: it refuses the others' calls, or they its
        server. Its own calls still work.
        """
        masters = (await self.ask_all(PROGRESS)).values()
        if any((each.generation, each.step) > self.trust.authorities.version for each in masters):
            for answer in await self._others.ask_masters(_AUTHORITIES):
                await self.adopt(authorities.decode(answer))

    def _is_cut_off(self) -> bool:
        seconds = self.store.last_contact_seconds
        return seconds is None or seconds > _CUT_OFF_SECONDS

    def _completed(self, stored: Record) -> Record:
        """Return the record with all that this master knows and a restored backup did not."""
        now = self.clock.now()
        return msgspec.structs.replace(
            stored,
            rotation=rotation.restored(stored.rotation, self.trust.authorities, now),
            revoked=revocations.merged(stored.revoked, self.trust.revoked, now),
        )
