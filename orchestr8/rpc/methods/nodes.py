"""The methods that masters serve to nodes."""

from __future__ import annotations

import datetime as dt
from typing import Annotated, Literal, TypedDict

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.core.events import EventReport
from orchestr8.api.images.loaded_image import LoadedOn
from orchestr8.api.pods.mirror_pods import STATIC_PODS_MAX
from orchestr8.api.storage.growth import SpaceReportParams
from orchestr8.api.storage.replication import CopyReportParams
from orchestr8.errors import Unavailable
from orchestr8.rpc.methods import Empty, Params, Response, RpcCall, RpcCaller, RpcStream
from orchestr8.rpc.methods.certificates import SignedCertificate
from orchestr8.rpc.service import NODES, PeerCertificate

_EVENTS_PER_CALL = 200
_CONTAINERS_MAX = 256  # per pod


class RaftHistory(msgspec.Struct, frozen=True):
    """Tells a cluster apart from the copies that were recovered or restored from it, which have the same CA."""

    epoch: int = 0
    cluster: str = ""

    def __str__(self) -> str:
        return f"{self.epoch}-{self.cluster}" if self.cluster else str(self.epoch)


class RegisterParams(msgspec.Struct, frozen=True):
    node: bytes  # JSON of a Node
    local_ip: str = ""  # the source address as the worker sees it
    history: RaftHistory | None = None  # of the masters that the worker follows; others raise Superseded


class NodeRegistration(msgspec.Struct, frozen=True):
    pod_cidr: str = ""
    service_cidr: str = ""
    heartbeat_seconds: float = limits.HEARTBEAT_SECONDS
    masters: list[str] = []
    may_pin_sandboxes: bool = True  # without it, a 0.3.0 worker gives every pod an infra container
    history: RaftHistory | None = None


class HeartbeatParams(msgspec.Struct, frozen=True, omit_defaults=True):
    boot_id: str
    sequence: int
    leaving: bool | None = None  # the worker is about to restart
    next_seconds: Annotated[float, msgspec.Meta(ge=0)] = limits.HEARTBEAT_SECONDS  # until its next heartbeat


class HeartbeatResult(msgspec.Struct, frozen=True):
    masters: list[str] = []
    apart: bool = True  # without it, a 0.3.0 worker sends no heartbeats on a separate connection
    interval_seconds: float = limits.HEARTBEAT_SECONDS  # the longest that the worker may wait between heartbeats
    outlasted_epoch: int = 0  # of a restored copy that has run at the same time as these masters


class LeaveParams(msgspec.Struct, frozen=True):
    machine_id: str  # as in the status of the node


class AssignmentsParams(msgspec.Struct, frozen=True):
    revision: int = 0
    reads_packs: bool = True  # without it, a 0.3.0 master encodes the public objects for each worker


class AssignedObject(TypedDict):
    kind: str
    data: bytes


class AssignmentsMessage(TypedDict, total=False):
    """A part of the full set (``objects``), or changes to it (``put`` and ``gone``).

    ``packs`` hold further changes (rpc/packs.py), which apply first and in order.
    """

    revision: int
    packs: list[bytes]
    objects: list[AssignedObject]
    full: bool
    more: bool
    put: list[AssignedObject]
    gone: list[tuple[str, str, str]]  # kind, namespace and name


class PodIdentity(msgspec.Struct, frozen=True):
    namespace: str
    name: str
    uid: str


class PodReport(PodIdentity, frozen=True):
    status: bytes  # JSON of a PodStatus
    deleted: bool = False  # the pod terminated because it was deleted, which a restore may since have undone


class StatusParams(msgspec.Struct, frozen=True):
    node_status: bytes | None = None  # JSON of a NodeStatus
    pods: Annotated[tuple[PodReport, ...], msgspec.Meta(max_length=limits.STATUS_BATCH_PODS)] = ()
    # Deleted pods whose containers have all been removed.
    finished: Annotated[tuple[PodIdentity, ...], msgspec.Meta(max_length=limits.STATUS_BATCH_PODS)] = ()


class RejectedReport(msgspec.Struct, frozen=True):
    uid: str
    code: str  # from errors.py: NotFound or Conflict if the report is obsolete, and any other code if it is invalid
    message: str


class StatusResult(msgspec.Struct, frozen=True):
    refused: list[RejectedReport] = []


class EventsParams(msgspec.Struct, frozen=True):
    events: Annotated[tuple[EventReport, ...], msgspec.Meta(max_length=_EVENTS_PER_CALL)] = ()


class VolumeDirectoryReport(msgspec.Struct, frozen=True):
    name: str
    uid: str
    what: str  # "made", "removed", "left" (the source of a move was removed), OUTDATED_LAYOUT or CURRENT_LAYOUT


class VolumeDirectoryReportsParams(msgspec.Struct, frozen=True):
    words: list[VolumeDirectoryReport]


class ContainerUsage(msgspec.Struct, frozen=True, array_like=True, gc=False):
    name: str
    cpu_nanocores: int
    memory_bytes: int


class PodUsage(msgspec.Struct, frozen=True, array_like=True, gc=False):
    uid: str
    containers: Annotated[tuple[ContainerUsage, ...], msgspec.Meta(max_length=_CONTAINERS_MAX)] = ()


class NodeUsage(msgspec.Struct, frozen=True):
    at: float  # the end of the measurement window, in seconds since the epoch
    window_seconds: float
    cpu_nanocores: int
    memory_bytes: int
    pods: Annotated[tuple[PodUsage, ...], msgspec.Meta(max_length=limits.RPC_MAX_ARRAY_ITEMS)] = ()

    @property
    def timestamp(self) -> dt.datetime:
        return dt.datetime.fromtimestamp(int(self.at), dt.UTC)


class TokenParams(PodIdentity, frozen=True):
    audience: str  # empty for the API server
    seconds: int


class PodToken(msgspec.Struct, frozen=True):
    token: str
    seconds: int


class PodCertificateParams(PodIdentity, frozen=True):
    volume: str
    source: int  # an index into the sources of the volume
    stub: bytes  # the key, as an empty PKCS #10 request


class PodCertificateResult(msgspec.Struct, frozen=True):
    state: str
    message: str
    chain: str
    refresh_seconds: float


class MirrorPodsParams(msgspec.Struct, frozen=True):
    pods: Annotated[tuple[bytes, ...], msgspec.Meta(max_length=STATIC_PODS_MAX)]  # JSON of all static pods


class MirrorPodsResult(msgspec.Struct, frozen=True):
    refused: list[str]


class AwaitHoldParams(msgspec.Struct, frozen=True):
    """Without ``services``, the wait is for all Services of the namespace that are waiting for another one."""

    namespace: str
    services: Annotated[tuple[str, ...], msgspec.Meta(max_length=limits.RPC_MAX_ARRAY_ITEMS)]


class AwaitRulesParams(msgspec.Struct, frozen=True):
    namespace: str


class KubeletCertificateParams(msgspec.Struct, frozen=True):
    csr_pem: bytes


class KubeletClient(msgspec.Struct, frozen=True):
    """A client of the kubelet API. ``path`` holds only the first segment, which determines the permission."""

    path: str
    authorization: str = ""
    certificate: PeerCertificate | None = None


class FetchParams(msgspec.Struct, frozen=True, kw_only=True):
    digest: str
    offset: Annotated[int, msgspec.Meta(ge=0)] = 0


class LoadedParams(msgspec.Struct, frozen=True, kw_only=True):
    image: str
    on: LoadedOn


class CheckParams(msgspec.Struct, frozen=True, kw_only=True):
    images: Annotated[tuple[str, ...], msgspec.Meta(max_length=limits.RPC_MAX_MAP_ITEMS)]


class DeletedImages(msgspec.Struct, frozen=True):
    gone: list[str]


# The unused builds may exceed their budget, the disk is short of its margin, or it is below an eviction threshold.
ReclaimUrgency = Literal["budget", "low", "pressure"]


class ReclaimParams(msgspec.Struct, frozen=True, rename="camel"):
    urgency: ReclaimUrgency
    budget_bytes: int = 0


class ReclaimedImage(msgspec.Struct, frozen=True):
    """The deleted LoadedImage, if any, and the namespace and description of each rollback that needed it."""

    image: str = ""
    rollbacks: tuple[tuple[str, str], ...] = ()


NODE_REGISTER = RpcCall[RegisterParams, NodeRegistration]("node.register", NODES)
NODE_HISTORY = RpcCall[None, RaftHistory]("node.history", NODES)  # only a master with a quorum responds
NODE_HEARTBEAT = RpcCall[HeartbeatParams, HeartbeatResult]("node.heartbeat", NODES)
NODE_LEAVE = RpcCall[LeaveParams, Empty]("node.leave", NODES)
NODE_ASSIGNMENTS = RpcStream[AssignmentsParams, None, AssignmentsMessage]("node.assignments", NODES)
NODE_STATUS = RpcCall[StatusParams, StatusResult]("node.status", NODES)
NODE_EVENTS = RpcCall[EventsParams, Empty]("node.events", NODES)
NODE_VOLUMES = RpcCall[VolumeDirectoryReportsParams, Empty]("node.volumes", NODES)
NODE_SPACE = RpcCall[SpaceReportParams, Empty]("node.space", NODES)
NODE_VOLUME_COPY = RpcCall[CopyReportParams, Empty]("node.volume_copy", NODES)
NODE_USAGE = RpcCall[NodeUsage, Empty]("node.usage", NODES)
NODE_TOKEN = RpcCall[TokenParams, PodToken]("node.token", NODES)
NODE_POD_CERTIFICATE = RpcCall[PodCertificateParams, PodCertificateResult]("node.pod_certificate", NODES)
NODE_MIRROR_PODS = RpcCall[MirrorPodsParams, MirrorPodsResult]("node.mirror_pods", NODES)
NODE_AWAIT_HOLD = RpcCall[AwaitHoldParams, Empty]("node.await_hold", NODES)
NODE_AWAIT_RULES = RpcCall[AwaitRulesParams, Empty]("node.await_rules", NODES)
KUBELET_CERTIFICATE = RpcCall[KubeletCertificateParams, SignedCertificate]("kubelet.certificate", NODES)
KUBELET_AUTHORIZE = RpcCall[KubeletClient, Empty]("kubelet.authorize", NODES)
IMAGE_FETCH = RpcStream[FetchParams, None, bytes]("image.fetch", NODES)
IMAGE_LOADED = RpcCall[LoadedParams, Empty]("image.loaded", NODES)
IMAGE_RECLAIM = RpcCall[ReclaimParams, ReclaimedImage]("image.reclaim", NODES)
IMAGE_CHECK = RpcCall[CheckParams, DeletedImages]("image.check", NODES)


async def call_master(
    connection: RpcCaller | None, method: RpcCall[Params, Response], params: Params, seconds: float
) -> Response:
    """Raise Unavailable if there is no connection, or no response within ``seconds``."""
    if connection is None:
        raise Unavailable("no master is connected")
    with trio.move_on_after(seconds):
        return await method.call(connection, params)
    raise Unavailable("the request to the master timed out")
