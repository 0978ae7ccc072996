"""Requests pod certificates from their signers through a master, and renews them when the signer specifies.

Each certificate has a new key, which never leaves the node and is stored only in the pod's in-memory volume. After an
agent restart, pods keep their current certificate until the next one is issued; after a reboot they wait for it.
Source: Kubernetes, "Projected Volumes" (podCertificate).
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass

import trio

from orchestr8.api.access.pod_certificates import ISSUED, PENDING
from orchestr8.api.access.trust_projections import certificate_projections
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volumes import PodCertificateProjection
from orchestr8.error_boundary import raising
from orchestr8.errors import Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.pki.pod_certificates import new_key_and_stub
from orchestr8.rpc.connection import RpcConnection
from orchestr8.rpc.methods.nodes import NODE_POD_CERTIFICATE, PodCertificateParams, call_master
from orchestr8.util.clock import Clock
from orchestr8.util.retries import Backoff
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.environment import ConfigMissing
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.volumes.content import pem_blocks
from orchestr8.worker.agent.volumes.tokens import ConfiguredTask, ServiceAccountTokens

_CALL_SECONDS = 5.0
_BACKOFF = Backoff(0.2, 10.0)  # when polling for the signer's decision
_REJECTED_RETRY_SECONDS = 600.0  # delay before retrying after a signer's rejection
_NOT_ISSUED = "has not been issued yet"


@dataclass(slots=True)
class _Certificate:
    """The state of one podCertificate projection.

    ``files`` is keyed by path and is empty until a certificate is issued. ``next_key`` holds the key and the request
    that are awaiting the signer. ``request_at`` is in monotonic seconds.
    """

    pod: Pod
    volume: str
    source: int
    projection: PodCertificateProjection
    files: dict[str, bytes]
    next_key: tuple[bytes, bytes] | None = None
    request_at: float = -math.inf
    pause_seconds: float = _BACKOFF.first_seconds
    state: str = _NOT_ISSUED


class PodCredentials:
    """Provides pods with certificates and tokens. ``connection()`` returns the master connection, if any."""

    def __init__(self, host: Host, clock: Clock, connection: Callable[[], RpcConnection | None]) -> None:
        self._host = host
        self._clock = clock
        self._connection = connection
        self.tokens = ServiceAccountTokens(host, clock, connection)
        self._certificates: dict[str, list[_Certificate]] = {}  # by pod uid
        self._added = Wakeup()

    async def for_pod(self, pod: Pod) -> dict[tuple[str, str], bytes]:
        """Return the token and certificate files by volume and path. Raises VolumePending or ConfigMissing."""
        uid = pod.metadata.uid
        if uid not in self._certificates and (projections := certificate_projections(pod)):
            self._certificates[uid] = [
                _Certificate(pod, volume, source, projection, await self._saved_files(uid, volume, projection))
                for (volume, source), projection in projections.items()
            ]
            self._added.set()
        files = await self.tokens.for_pod(pod)
        for each in self._certificates.get(uid, ()):
            if not each.files:
                signer = each.projection.signer_name
                raise ConfigMissing(f"the certificate of volume {each.volume!r} from {signer} {each.state}")
            files |= {(each.volume, path): content for path, content in each.files.items()}
        return files

    def forget(self, pod_uid: str) -> None:
        self._certificates.pop(pod_uid, None)
        self.tokens.forget(pod_uid)

    async def run(self, tasks: Mapping[str, ConfiguredTask]) -> None:
        """Request credentials as they become due, and trigger a refresh of the affected pods' files."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.tokens.run, tasks)
            while True:
                for each in self._all_certificates():
                    is_decided = each.request_at <= self._clock.monotonic_seconds() and await self._poll_signer(each)
                    if is_decided and (task := tasks.get(each.pod.metadata.uid)) is not None:
                        task.configuration_changed()
                next_at = min((each.request_at for each in self._all_certificates()), default=math.inf)
                with trio.move_on_after(max(0.0, next_at - self._clock.monotonic_seconds())):
                    await self._added.wait()

    def _all_certificates(self) -> list[_Certificate]:
        return [each for certificates in self._certificates.values() for each in certificates]

    async def _saved_files(self, pod_uid: str, volume: str, projection: PodCertificateProjection) -> dict[str, bytes]:
        """Return the files that a previous run of the agent wrote."""
        files = {path: await self._host.read_volume_file(pod_uid, volume, path) for path in projection.paths.values()}
        return files if all(files.values()) else {}

    async def _poll_signer(self, certificate: _Certificate) -> bool:
        """Poll once for the signer's decision, and return whether it has decided."""
        projection, pod_name = certificate.projection, certificate.pod.metadata.name
        try:
            with raising(Orchestr8Error, "a pod certificate request", pod=pod_name):
                key, stub = certificate.next_key = certificate.next_key or await _new_key(projection.key_type)
                state, message, chain, refresh_seconds = await self._call(certificate, stub)
        except Orchestr8Error as error:
            state, certificate.state = PENDING, f"cannot be requested: {error.message}"
        else:
            certificate.state = _NOT_ISSUED if state in (PENDING, ISSUED) else f"was rejected ({state}): {message}"
        now = self._clock.monotonic_seconds()
        if state == PENDING:
            certificate.request_at = now + certificate.pause_seconds
            certificate.pause_seconds = _BACKOFF.following(certificate.pause_seconds)
            return False
        certificate.next_key, certificate.pause_seconds = None, _BACKOFF.first_seconds
        if state == ISSUED:
            blocks = "".join(pem_blocks(chain)).encode()
            contents = {"credentialBundlePath": key + blocks, "keyPath": key, "certificateChainPath": blocks}
            certificate.files = {path: contents[field] for field, path in projection.paths.items()}
            certificate.request_at = now + max(refresh_seconds, _BACKOFF.longest_seconds)
        else:
            get_logger().warning("a signer rejected a pod certificate request", pod=pod_name, why=message)
            certificate.request_at = now + _REJECTED_RETRY_SECONDS
        return True

    async def _call(self, certificate: _Certificate, stub: bytes) -> tuple[str, str, str, float]:
        meta = certificate.pod.metadata
        params = PodCertificateParams(meta.namespace, meta.name, meta.uid, certificate.volume, certificate.source, stub)
        response = await call_master(self._connection(), NODE_POD_CERTIFICATE, params, _CALL_SECONDS)
        return response.state, response.message, response.chain, response.refresh_seconds


async def _new_key(key_type: str) -> tuple[bytes, bytes]:
    if key_type.startswith("RSA"):  # RSA key generation takes seconds
        return await trio.to_thread.run_sync(new_key_and_stub, key_type)
    return new_key_and_stub(key_type)
