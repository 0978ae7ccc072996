"""The node's calls to the masters about CSI: it acquires volumes, and reports its drivers and the volumes in use."""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import Callable, Sequence

import msgspec
import trio

from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.csi import CSITokenRequest
from orchestr8.errors import Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.rpc.connection import RpcConnection
from orchestr8.rpc.methods import Params, Response, RpcCall
from orchestr8.rpc.methods import csi as csi_rpc
from orchestr8.rpc.methods.nodes import NODE_TOKEN, TokenParams, call_master
from orchestr8.util.clock import Clock
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.plugins.csi.mounts import CsiMount

_CALL_SECONDS = 10.0
_RETRY_SECONDS = 2.0
_RESYNC_SECONDS = 60.0  # repairs a CSINode that a user has deleted or edited
_TOKEN_SECONDS = 3_600


class CsiMasters:
    """``held`` has the unique names of the volumes that this node has acquired and may have mounted."""

    def __init__(
        self,
        connection: Callable[[], RpcConnection | None],
        clock: Clock,
        drivers: Callable[[], tuple[csi_rpc.DriverReport, ...]],
    ) -> None:
        self.held: set[str] = set()
        self.report_due = Wakeup()
        self._connection = connection
        self._clock = clock
        self._drivers = drivers
        self._order = trio.Lock()  # a report that overtook a grant would release its volume

    def volumes_in_use(self) -> tuple[str, ...]:
        return tuple(sorted(self.held))

    async def acquire(self, mount: CsiMount, new_size_bytes: int = 0) -> csi_rpc.VolumeGrant:
        """Get permission to mount or expand a volume. Raises Orchestr8Error; Unavailable is a normal wait."""
        async with self._order:
            response = await self._call(csi_rpc.CSI_ACQUIRE, _volume_request(mount, new_size_bytes))
            if mount.volume is not None:
                self.held.add(mount.source.unique_name)
        return response

    async def report_expansion(self, mount: CsiMount, size_bytes: int) -> None:
        await self._call(csi_rpc.CSI_EXPANDED, _volume_request(mount, size_bytes))

    async def request_tokens(self, pod: Pod, requests: Sequence[CSITokenRequest]) -> str:
        """Return the pod's service account tokens in the format that drivers expect, or "" if none is requested."""
        meta, tokens = pod.metadata, {}
        for request in requests:
            seconds = request.expiration_seconds or _TOKEN_SECONDS
            expires_at = self._clock.now().replace(microsecond=0) + dt.timedelta(seconds=seconds)
            params = TokenParams(meta.namespace, meta.name, meta.uid, request.audience, seconds)
            response = await self._call(NODE_TOKEN, params)
            tokens[request.audience] = {"token": response.token, "expirationTimestamp": expires_at}
        return msgspec.json.encode(tokens).decode() if tokens else ""

    async def report(self) -> csi_rpc.CsiReportResult | None:
        """Report the drivers and volumes. Return None if no master has accepted the report."""
        try:
            async with self._order:
                return await self._call(csi_rpc.CSI_REPORT, csi_rpc.CsiReport(self._drivers(), self.volumes_in_use()))
        except Orchestr8Error as error:
            get_logger().debug("failed to report CSI drivers and volumes; will retry", why=error.message)
            return None

    async def report_changes(self) -> None:
        """Report after every change, and repeat the report until the masters agree. Runs until cancelled."""
        while True:
            result = await self.report()
            seconds = _RESYNC_SECONDS if self.held or self._drivers() else math.inf
            with trio.move_on_after(seconds if result and result.volumes == self.volumes_in_use() else _RETRY_SECONDS):
                await self.report_due.wait()

    async def _call(self, method: RpcCall[Params, Response], params: Params) -> Response:
        return await call_master(self._connection(), method, params, _CALL_SECONDS)


def _volume_request(mount: CsiMount, size_bytes: int) -> csi_rpc.VolumeRequest:
    meta = mount.pod.metadata
    return csi_rpc.VolumeRequest(meta.namespace, meta.name, meta.uid, mount.name, size_bytes)
