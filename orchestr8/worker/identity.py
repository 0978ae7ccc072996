"""Manages a worker's certificate and trusted CAs, both in its key directory and for its connections."""

from __future__ import annotations

import dataclasses
import random
from collections.abc import Callable
from pathlib import Path

import trio

from orchestr8.pki import certificates, files, join, tls_contexts
from orchestr8.pki.files import TlsIdentity
from orchestr8.rpc.connection import RpcConnection, connect
from orchestr8.rpc.network import TlsNetwork
from orchestr8.rpc.service import PeerCertificate
from orchestr8.util.clock import Clock


class WorkerIdentity:
    """Provides the TLS ``network`` to the masters. ``known_masters()`` returns their addresses and may block."""

    def __init__(
        self,
        directory: Path,
        identity: TlsIdentity,
        known_masters: Callable[[], tuple[str, ...]],
        clock: Clock,
        rng: random.Random,
    ) -> None:
        self.network = TlsNetwork(client=tls_contexts.rpc_client(identity.ca_pem, identity))
        self._directory = directory
        self._identity = identity
        self._known_masters = known_masters
        self._clock = clock
        self._rng = rng
        self._lock = trio.Lock()

    @property
    def certificate(self) -> PeerCertificate:
        return certificates.as_peer(self._identity.certificate_pem)

    async def renew_when_due(self) -> None:
        """Keep renewing the certificate before it expires.

        This also recovers a worker whose certificate expired while it was down. Meanwhile its pods run from the saved
        assignments.
        """
        await join.renew_when_due(self._identity, self._renew, self._clock, self._rng)

    async def follow(self, connection: RpcConnection, ca_pem: bytes, signer: str) -> None:
        """Trust exactly ``ca_pem`` and get a certificate from the CA named ``signer``. Raises OSError and RPC
        errors.
        """
        async with self._lock:
            wanted = self._identity
            if self.certificate.issuer != signer:
                wanted = await join.renew(connection, wanted)
            await self._use(dataclasses.replace(wanted, ca_pem=ca_pem))

    async def _renew(self, _old: TlsIdentity) -> TlsIdentity:
        masters = await trio.to_thread.run_sync(self._known_masters)
        async with self._lock:
            if join.is_out_of_date(self._identity, self._clock.now()):
                renewed = await join.renew_expired(masters, self._identity)
            else:
                async with connect(self.network, self._rng.choice(masters)) as connection:
                    renewed = await join.renew(connection, self._identity)
            await self._use(renewed)
        return renewed

    async def _use(self, identity: TlsIdentity) -> None:
        if identity != self._identity:
            client = tls_contexts.rpc_client(identity.ca_pem, identity)
            await trio.to_thread.run_sync(files.save_identity, self._directory, identity)
            self._identity = identity
            self.network.use(client=client)
