"""Keeps a worker's own certificate and the CAs that it trusts, in its key folder and for its connections."""

from __future__ import annotations

import dataclasses
import random
from collections.abc import Callable
from pathlib import Path

import trio

from orchestr8.clock import Clock
from orchestr8.pki import certificates, files, join, tls_contexts
from orchestr8.pki.files import TlsIdentity
from orchestr8.rpc.connection import RpcConnection, connect
from orchestr8.rpc.network import TlsNetwork
from orchestr8.rpc.service import PeerCertificate


class WorkerIdentity:
    """Provides the ``network`` to the masters. ``known_masters()`` returns their addresses and may block."""

    def __init__(
        self,
        folder: Path,
        identity: TlsIdentity,
        known_masters: Callable[[], tuple[str, ...]],
        clock: Clock,
        chance: random.Random,
    ) -> None:
        self.network = TlsNetwork(client=tls_contexts.rpc_client(identity.ca_pem, identity))
        self._folder = folder
        self._identity = identity
        self._known_masters = known_masters
        self._clock = clock
        self._chance = chance
        self._changing = trio.Lock()

    @property
    def certificate(self) -> PeerCertificate:
        return certificates.as_peer(self._identity.certificate_pem)

    async def renew_when_due(self) -> None:
        """Renew the certificate in time, for ever. This also brings back a worker whose certificate ended while it was
        off: its pods run meanwhile, from its disk."""
        await join.renew_when_due(self._identity, self._renew, self._clock, self._chance)

    async def follow(self, connection: RpcConnection, ca_pem: bytes, signer: str) -> None:
        """Trust exactly ``ca_pem``, and get a certificate of the CA named ``signer``. Raises OSError and what the
        master answers."""
        async with self._changing:
            wanted = self._identity
            if self.certificate.issuer != signer:
                wanted = await join.renew(connection, wanted)
            await self._use(dataclasses.replace(wanted, ca_pem=ca_pem))

    async def _renew(self, _old: TlsIdentity) -> TlsIdentity:
        masters = await trio.to_thread.run_sync(self._known_masters)
        async with self._changing:
            if join.is_expired(self._identity, self._clock.now()):
                renewed = await join.renew_expired(masters, self._identity)
            else:
                async with connect(self.network, self._chance.choice(masters)) as connection:
                    renewed = await join.renew(connection, self._identity)
            await self._use(renewed)
        return renewed

    async def _use(self, identity: TlsIdentity) -> None:
        if identity != self._identity:
            client = tls_contexts.rpc_client(identity.ca_pem, identity)
            await trio.to_thread.run_sync(files.save_identity, self._folder, identity)
            self._identity = identity
            self.network.use(client=client)
