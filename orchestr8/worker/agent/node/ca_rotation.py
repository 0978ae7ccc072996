"""Applies a cluster CA rotation to this node's certificate, the kubelet API and the pods' files."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Protocol

import trio

from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.token_volume import ROOT_CA, ROOT_CA_ENTRY
from orchestr8.errors import Orchestr8Error, Unavailable
from orchestr8.rpc.connection import RpcConnection
from orchestr8.rpc.methods.workers import KUBELET_FORGET_CLIENTS, PKI_CERTIFICATE, PKI_TRUST, TrustParams
from orchestr8.rpc.service import PeerCertificate, RpcService
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.node.kubelet_api.server import KubeletServer
from orchestr8.worker.agent.pods.pod_task import PodTask
from orchestr8.worker.agent.volumes.tokens import ServiceAccountTokens

_FILES_SECONDS = 8.0  # after this, report an outdated pod to the leader, which retries
_POLL_SECONDS = 0.25


class NodeIdentity(Protocol):
    """Manages the node's certificate (worker/identity.py)."""

    @property
    def certificate(self) -> PeerCertificate: ...
    async def follow(self, connection: RpcConnection, ca_pem: bytes, signer: str) -> None: ...


class NodeTrust:
    """Serves the rotation streams. ``identity`` is None if the node's connections need no certificate."""

    def __init__(
        self,
        host: Host,
        identity: NodeIdentity | None,
        kubelet: KubeletServer,
        tokens: ServiceAccountTokens,
        tasks: Mapping[str, PodTask],
        connection: Callable[[], RpcConnection | None],
    ) -> None:
        self._host = host
        self._identity = identity
        self._kubelet = kubelet
        self._tokens = tokens
        self._tasks = tasks
        self._connection = connection
        self.service = RpcService(
            PKI_TRUST.answered_by(self._handle_trust),
            PKI_CERTIFICATE.answered_by(self._handle_certificate),
            KUBELET_FORGET_CLIENTS.answered_by(self._handle_forget_clients),
        )

    async def _handle_certificate(self, _params: None) -> PeerCertificate | None:
        return self._identity.certificate if self._identity is not None else None

    async def _handle_forget_clients(self, _params: None) -> None:
        self._kubelet.forget_clients()

    async def _handle_trust(self, params: TrustParams) -> str:
        try:
            return await self._apply_trust(params)
        except Orchestr8Error as error:
            return error.message
        except OSError as error:
            return f"cannot write to its key directory: {error.strerror or error}"

    async def _apply_trust(self, wanted: TrustParams) -> str:
        if (connection := self._connection()) is None:
            raise Unavailable("it has no session with a master")
        if self._identity is not None:
            await self._identity.follow(connection, wanted.ca_pem, wanted.signer)
            if self._identity.certificate.issuer != wanted.signer:
                return "its certificate has not been signed by the new CA yet"
        if not await self._kubelet.follow(wanted.ca_pem):
            return "its kubelet API does not have a new certificate yet"
        deadline, behind = trio.current_time() + _FILES_SECONDS, list(self._tasks.values())
        while behind := [task for task in behind if await self._is_outdated(task, wanted)]:
            if trio.current_time() >= deadline:
                return (
                    f"pod {behind[0].pod.metadata.namespace}/{behind[0].pod.metadata.name} has outdated "
                    "credentials: delete it"
                )
            await trio.sleep(_POLL_SECONDS)
        return ""

    async def _is_outdated(self, task: PodTask, wanted: TrustParams) -> bool:
        """Return whether a pod's token or ca.crt is outdated, and trigger renewal of an outdated token."""
        pod = task.pod
        if pod.has_finished or pod.metadata.deletion_timestamp is not None:
            return False
        if await self._tokens.expire_unless_signed_by(pod, wanted.key_id):
            task.configuration_changed()
            return True
        contents = [await self._host.read_volume_file(pod.metadata.uid, *file) for file in _ca_files(pod)]
        return any(content and content != wanted.ca_pem for content in contents)


def _ca_files(pod: Pod) -> Iterator[tuple[str, str]]:
    """Yield the volume and path of each ca.crt that is projected alongside a token."""
    for volume in pod.spec.volumes:
        for source in volume.projected.sources if volume.projected is not None else ():
            if source.config_map is not None and source.config_map.name == ROOT_CA:
                yield from ((volume.name, item.path) for item in source.config_map.items if item.key == ROOT_CA_ENTRY)
