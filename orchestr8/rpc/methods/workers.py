"""The streams that workers serve to masters, except those for volumes."""

from __future__ import annotations

from typing import Annotated, Required, TypedDict

import msgspec

from orchestr8 import limits
from orchestr8.api.cluster.image_settings import NewestImage
from orchestr8.api.images.builds import BuildEvent, BuildParams
from orchestr8.api.network.request_holds import HOLD_SECONDS_MAX
from orchestr8.api.pods.log_lines import LogMessage, LogSearch
from orchestr8.rpc.methods import Empty, RpcStream
from orchestr8.rpc.methods.nodes import FetchParams
from orchestr8.rpc.service import MASTERS, PeerCertificate

_HistoryMinutes = Annotated[int, msgspec.Meta(ge=1, le=limits.USAGE_HISTORY_MINUTES)]


class LogParams(TypedDict, total=False):
    uid: Required[str]
    container: str
    follow: bool
    tail_lines: int | None
    since_seconds: int | None
    since_time: str | None
    previous: bool
    timestamps: bool
    limit_bytes: int | None


class AttachParams(msgspec.Struct, frozen=True, kw_only=True):
    uid: str
    container: str = ""
    stdin: bool = False
    stdout: bool = True
    stderr: bool = True
    tty: bool = False


class ExecParams(AttachParams, frozen=True, kw_only=True):
    command: tuple[str, ...]


class ProcessInput(msgspec.Struct, frozen=True, omit_defaults=True):
    channel: str = ""  # "stdin" if there is data
    data: bytes = b""
    resize: tuple[int, int] | None = None  # columns and rows
    stdin_closed: bool = False


class ProcessOutput(msgspec.Struct, frozen=True, omit_defaults=True):
    """Data of a channel. The last message has an exit code instead, or an error for the user's terminal."""

    channel: Annotated[str, msgspec.Meta(pattern=r"\Astd(out|err)\Z")] = ""
    data: bytes | None = None
    exit_code: int | None = None
    error: str | None = None


class ForwardParams(msgspec.Struct, frozen=True, omit_defaults=True):
    uid: str
    port: int
    address: str | None = None  # the pod IP to connect to, instead of the pod's localhost


class HistoryParams(msgspec.Struct, frozen=True):
    uids: tuple[str, ...]  # of pods, or keys of workloads and claims; an empty UID selects the node
    points: _HistoryMinutes
    step_minutes: _HistoryMinutes


class UsageSeries(msgspec.Struct, frozen=True):
    uid: str
    start: int
    series: list[list[int | float | None]]  # cores, bytes of memory and bytes of disk


class KubeletParams(msgspec.Struct, frozen=True):
    path: str  # decoded
    query: str = ""  # raw


class KubeletHead(msgspec.Struct):
    status: Annotated[int, msgspec.Meta(ge=200, le=599)]
    content_type: Annotated[str, msgspec.Meta(pattern=r"\A[!-~]([ -~]{0,200}[!-~])?\Z")]


class PutParams(msgspec.Struct, frozen=True, kw_only=True):
    digest: str
    size_bytes: Annotated[int, msgspec.Meta(ge=1)]  # of the whole blob
    offset: Annotated[int, msgspec.Meta(ge=0)] = 0  # of the first chunk


class ContextParams(PutParams, frozen=True, kw_only=True):
    namespace: str


class BlobProgress(msgspec.Struct, frozen=True):
    bytes: int
    complete: bool


class PingParams(msgspec.Struct, frozen=True):
    node: str


class PingAnswer(msgspec.Struct, frozen=True):
    answers: bool


class HoldParams(msgspec.Struct, frozen=True, kw_only=True):
    """A question about these ``services``, or about all of the namespace.

    With a ``holder``, the node first holds their requests for ``seconds``; 0 ends that holder's lease.
    """

    namespace: str
    services: tuple[str, ...] = ()
    holder: str = ""
    seconds: Annotated[float, msgspec.Meta(ge=0, le=HOLD_SECONDS_MAX)] = 0


class HoldState(msgspec.Struct, frozen=True, kw_only=True):
    is_in_force: bool  # every proxy of the node holds new requests
    in_flight: int = 0


class ServiceUse(msgspec.Struct, frozen=True, array_like=True):
    """A request or connection to ``service``, from a pod of the namespace's ``deployment`` if that is known.

    Without a Service, a command such as `exec` is using a pod of that Deployment.
    """

    namespace: str
    service: str = ""
    deployment: str = ""


class RulesParams(msgspec.Struct, frozen=True):
    revision: int  # of the assignments whose Service rules are awaited


class TrustParams(msgspec.Struct, frozen=True):
    ca_pem: bytes  # the CAs to trust
    signer: str  # the name of the signing CA
    key_id: str  # of the signing CA


class RebootAction(msgspec.Struct, frozen=True, tag_field="action", tag="reboot"):
    boot_id: str


class StartMasterAction(msgspec.Struct, frozen=True, tag_field="action", tag="start-master"):
    address: Annotated[str, msgspec.Meta(pattern=r"\A[\w.:\[\]-]+\Z")]  # systemd would expand a $
    token: str


class StopMasterAction(msgspec.Struct, frozen=True, tag_field="action", tag="stop-master"):
    members: tuple[str, ...]


class StopWorkerAction(msgspec.Struct, frozen=True, tag_field="action", tag="stop-worker"):
    pass


HostAction = RebootAction | StartMasterAction | StopMasterAction | StopWorkerAction

POD_LOGS = RpcStream[LogParams, None, bytes]("pod.logs", MASTERS)
POD_LOG_LINES = RpcStream[LogSearch, None, LogMessage]("pod.log_lines", MASTERS)
POD_EXEC = RpcStream[ExecParams, ProcessInput, ProcessOutput]("pod.exec", MASTERS)
POD_ATTACH = RpcStream[AttachParams, ProcessInput, ProcessOutput]("pod.attach", MASTERS)
POD_PORT_FORWARD = RpcStream[ForwardParams, bytes, bytes]("pod.port_forward", MASTERS)
USAGE_HISTORY = RpcStream[HistoryParams, None, UsageSeries]("usage.history", MASTERS)
KUBELET_GET = RpcStream[KubeletParams, None, KubeletHead | bytes]("kubelet.get", MASTERS)
KUBELET_FORGET_CLIENTS = RpcStream[Empty, None, Empty]("kubelet.forget_clients", MASTERS)
IMAGE_BLOB_PUT = RpcStream[PutParams, bytes, BlobProgress]("image.blob.put", MASTERS)
IMAGE_BLOB_GET = RpcStream[FetchParams, None, bytes]("image.blob.get", MASTERS)
IMAGE_CONTEXT_PUT = RpcStream[ContextParams, bytes, BlobProgress]("image.context.put", MASTERS)
IMAGE_BUILD = RpcStream[BuildParams, None, BuildEvent]("image.build", MASTERS)
HOST_PING = RpcStream[PingParams, None, PingAnswer]("host.ping", MASTERS)
HOST_CONTROL = RpcStream[HostAction, None, Empty]("host.control", MASTERS)
PROXY_HOLD = RpcStream[HoldParams, None, HoldState]("proxy.hold", MASTERS)
SERVICE_USES = RpcStream[Empty, None, list[ServiceUse]]("services.uses", MASTERS)
SPARE_MEMORY = RpcStream[Empty, None, int]("memory.spare", MASTERS)  # the bytes that pods can take without an eviction
RULES_LOADED = RpcStream[RulesParams, None, int]("rules.loaded", MASTERS)  # responds with the loaded revision
PKI_TRUST = RpcStream[TrustParams, None, str]("pki.trust", MASTERS)  # responds with the pending work, or ""
PKI_CERTIFICATE = RpcStream[Empty, None, PeerCertificate | Empty]("pki.certificate", MASTERS)


class TagLookup(msgspec.Struct, frozen=True):
    pod_uid: str  # whose pull secrets apply
    image: str
    pull_secrets: tuple[bytes, ...] | None = None  # the encoded Secrets of a sleeping application, which has no pod


class TagAnswer(NewestImage, frozen=True, kw_only=True):
    labels: dict[str, str] = {}  # those of the pod's image that control updates


IMAGES_RESOLVE = RpcStream[TagLookup, None, TagAnswer]("images.resolve", MASTERS)
