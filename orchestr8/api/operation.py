"""Operation, the stored form of long work such as a restore.

It is a bundled custom kind. A definition cannot extend the built-in group orchestr8.io, which is why the kind has a
group of its own.
"""

from __future__ import annotations

import datetime as dt
from shlex import quote
from typing import Annotated, Any, Literal, TypeVar

import msgspec

from orchestr8.api.custom.object import CustomObject, with_content
from orchestr8.api.meta import Object, ObjectMeta

T = TypeVar("T")
GROUP, PLURAL = "ops.orchestr8.io", "operations"
API_VERSION, STORED_KIND = f"{GROUP}/v1", f"Operation.{GROUP}"
AUTOMATIC_PREFIX = "auto-"  # of the names of operations that the leader starts by itself
REQUESTED_BY = "orchestr8.io/requested-by"  # annotation, by which admission recognizes a copy of an earlier operation

PENDING, RUNNING, UNDOING = "Pending", "Running", "Undoing"
SUCCEEDED, FAILED, CANCELLED = FINAL_PHASES = "Succeeded", "Failed", "Cancelled"
BACKUP, RESTORE, MOVE, RELEASE = "Backup", "Restore", "Move", "Release"
WATCH = "Watch"  # follows a Release, and has its parameters
DATABASE_UPGRADE, NODE_RESTORE = "DatabaseUpgrade", "NodeRestore"
REWIND, REWIND_POINT_PREFIX = "Rewind", "rewind-"
POINT_PREFIX = "auto-"  # of the restore point of a release or an import
PREVIOUS, REVISION_PREFIX, BACKUP_PREFIX = "previous", "revision/", "backup/"  # moments of a rewind
RESULT, NOTE, WARNING, BUILD_LOG, POD_LOG = "result", "note", "warning", "build", "log"  # kinds of output lines
WORK_FAILED, TIMED_OUT, BAD_OPTION = "WorkFailed", "TimedOut", "BadOption"  # reasons of failures that have a hint
RESTRICTED = "restricted"  # an encrypted output line, for those who may read the namespace's logs
REHEARSAL_FAILED, REHEARSAL_IMPOSSIBLE = "RehearsalFailed", "RehearsalImpossible"  # only the first blames the version
EARLIER_DATA = "EarlierData"  # another such reason: the user must choose whether to restore deleted data
NEEDS, STOPS, CHANGES = "needs", "stops", "changes"  # the access of a Use
CLAIM = "PersistentVolumeClaim"
NODE, CLUSTER = CLUSTER_KINDS = "Node", "Cluster"  # the other kinds of a Use are in the operation's namespace
# "spec" is any change to a workload's spec except its replicas. "stop" and "start" scale it to and from zero.
Edit = Literal["spec", "stop", "start", "delete", "cordon"]  # a new taint counts as a cordon
PointInTime = Annotated[dt.datetime, msgspec.Meta(tz=True)]  # messages for the user keep its offset


class _Parameters(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True, omit_defaults=True):
    pass


class RestoreParameters(_Parameters, frozen=True):
    """``source`` is "latest", or the ID of a backup, restore point or trash entry. ``source_claim`` is NAMESPACE/CLAIM.

    With ``at``, "latest" is the data as of that time. With ``lost_host``, the volume must still be on that host, which
    counts as lost even if it returns meanwhile.
    """

    source: str = ""
    source_claim: str = ""
    node: str = ""
    at: PointInTime | None = None
    lost_host: str = ""


class NodeRestoreParameters(_Parameters, frozen=True):
    same_instant: bool = False


class MoveParameters(_Parameters, frozen=True):
    node: str = ""
    storage_class: str = ""
    stop_pods: bool = False


class RewindParameters(_Parameters, frozen=True):
    """``to`` names a moment: a time, a restore point, revision/N, "previous", or for a database backup/ID.

    ``include`` has the shared parts that go back too, such as database/db. ``token`` identifies the plan that the user
    has confirmed. ``image`` is for a database that returns to another major version. Without ``objects``, only the
    data returns to a time.
    """

    to: Annotated[str, msgspec.Meta(max_length=100)] = PREVIOUS
    data: bool = True
    objects: bool = True
    include: Annotated[
        tuple[Annotated[str, msgspec.Meta(pattern=r"^[a-z]{1,30}/[-a-z0-9.]{1,253}\Z")], ...],
        msgspec.Meta(max_length=50),
    ] = ()
    token: str = ""
    image: str = ""

    @property
    def names_time(self) -> bool:
        return self.to[:1].isdigit()

    @property
    def rolls_out(self) -> bool:
        """Return whether only pod templates change, so that nothing needs to stop."""
        return not self.data and not self.names_time


class ReleaseParameters(_Parameters, frozen=True):
    """``request`` is an encrypted ReleaseRequest, which only the route for releases can produce.

    With a ``checkout``, which is an encrypted GitCheckout, the leader fetches the files of the build.
    """

    request: str
    image: str
    checkout: str = ""


# The types that users can request by creating an Operation.
PARAMETERS: dict[str, type[msgspec.Struct]] = {
    BACKUP: _Parameters,
    RESTORE: RestoreParameters,
    MOVE: MoveParameters,
    REWIND: RewindParameters,
}


class OperationSpec(msgspec.Struct, frozen=True, omit_defaults=True):
    type: str = ""
    target: str = ""
    parameters: dict[str, Any] = {}
    cancel: bool = False


class OperationRequester(msgspec.Struct, frozen=True, omit_defaults=True):
    user: str = ""
    groups: tuple[str, ...] = ()
    uid: str = ""


class OperationFailure(msgspec.Struct, frozen=True, omit_defaults=True):
    """The fields of the API's Status for the error that ended an operation, and the user's next step."""

    code: int
    reason: str
    message: str
    hint: str = ""


class OutputLine(msgspec.Struct, frozen=True, array_like=True):
    """A line for the user who follows an operation. A gap in the numbers means that lines were dropped."""

    number: int
    kind: str
    text: str


class Use(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """Something that an operation needs, stops the pods of, or changes.

    Operations share it if they all need it, or all stop its pods. Admission refuses the edits in ``forbids``. With
    ``must_be_ready``, the operation lets a starting Deployment become ready first.
    """

    kind: str
    name: str
    access: str
    forbids: tuple[str, ...] = ()
    must_be_ready: bool = False


class ServedBefore(msgspec.Struct, frozen=True, omit_defaults=True):
    """The sites that answered before an operation stopped pods, and the workloads that had a working one."""

    hosts: tuple[str, ...] = ()
    workloads: tuple[str, ...] = ()


class SiteOutage(msgspec.Struct, frozen=True):
    """A site that an operation has left down. The leader removes the record when the site answers again."""

    host: str
    ingress: str
    cause: str
    remedy: str
    since: dt.datetime


class OperationStatus(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """``committed`` is set once the operation may have changed data, and ``state`` is what it then needs to resume.

    ``revision`` is the store's revision at the last write, which reveals a later restore of the cluster's state.
    ``arrival`` is the revision at the request, which orders the operations that wait. ``uses`` is set while the
    operation holds what it has declared (master/operations/arbiter.py).
    ``stops_target`` is set if a release scales its Deployment, ``main_workload``, to zero for the release command.
    ``is_failing`` is set while a release fails to roll out and migrates nothing, so that a rollback may cancel it.
    ``result`` or ``undo_outcome`` is set before the end if only the check of the pods and sites is left.
    ``change_cause`` is the short hash and the subject of the commit that a release has fetched.
    ``credential_issued_after`` separates the requester's later revocations from earlier ones. It is not part of
    ``requester``, because the seals of stored operations cover that field.
    """

    phase: str = ""
    message: str = ""
    step: str = ""
    progress: str = ""
    bytes: int = 0
    total_bytes: int = 0
    output: tuple[OutputLine, ...] = ()
    result: Any = None
    undo_outcome: str | None = None
    served: ServedBefore | None = None
    outages: tuple[SiteOutage, ...] = ()
    error: OperationFailure | None = None
    started_at: dt.datetime | None = None
    updated_at: dt.datetime | None = None
    requester: OperationRequester = OperationRequester()
    credential_issued_after: int | None = None
    committed: bool = False
    state: Any = None
    stops_target: bool = False
    main_workload: str = ""
    is_failing: bool = False
    change_cause: str = ""
    arrival: int = 0
    uses: tuple[Use, ...] | None = None
    revision: int = 0
    seal: str = ""


class Operation(msgspec.Struct, frozen=True):
    """A typed view of the stored object."""

    obj: CustomObject
    spec: OperationSpec
    status: OperationStatus

    @classmethod
    def of(cls, obj: CustomObject) -> Operation:
        """Return the view. A malformed spec or status is empty."""
        return cls(obj, convert_or_default(obj.spec, OperationSpec), convert_or_default(obj.status, OperationStatus))

    @classmethod
    def new(cls, metadata: ObjectMeta, spec: OperationSpec) -> Operation:
        content = {"spec": msgspec.to_builtins(spec)}
        return cls.of(CustomObject(api_version=API_VERSION, kind="Operation", metadata=metadata, content=content))

    @property
    def name(self) -> str:
        return self.obj.metadata.name

    @property
    def namespace(self) -> str:
        return self.obj.metadata.namespace

    @property
    def id(self) -> str:
        """Return a short word that identifies the operation in the locks that it holds."""
        return self.obj.metadata.uid.rpartition("-")[2]

    @property
    def title(self) -> str:
        """Return the type as users know it. They call a Rewind to an earlier revision a rollback."""
        if self.spec.type != REWIND:
            return self.spec.type
        moment = convert_or_default(self.spec.parameters, RewindParameters).to
        return "Rollback" if moment.startswith((PREVIOUS, REVISION_PREFIX)) else REWIND

    @property
    def stopped_deployment(self) -> str:
        """Return the Deployment that a release scales to zero, or ""."""
        return self.status.main_workload if self.status.stops_target else ""

    @property
    def is_automatic(self) -> bool:
        return self.name.startswith(AUTOMATIC_PREFIX)

    @property
    def is_finished(self) -> bool:
        return self.status.phase in FINAL_PHASES

    def with_status(self, **changes: Any) -> Operation:
        status = msgspec.json.decode(msgspec.json.encode(msgspec.structs.replace(self.status, **changes)))
        return Operation.of(with_content(self.obj, status=status))


def is_owned_by_operation(obj: Object) -> bool:
    return any((each.api_version, each.kind) == (API_VERSION, "Operation") for each in obj.metadata.owner_references)


def operation_command(verb: str, name: str, namespace: str) -> str:
    """Return the command that follows or cancels an operation."""
    return f"orchestr8 rollout {verb} {quote(name)} -n {namespace}"


def undo_rewind_command(operation: Operation, point: str) -> str:
    """Return the command that takes a rewind back. It includes the shared parts that the rewind has included."""
    target = operation.spec.target.replace("database/", "deployment/")
    included = "".join(f" --include {quote(each)}" for each in operation.spec.parameters.get("include", ()))
    return f"orchestr8 rollback {quote(target)} -n {operation.namespace} --to-point {quote(point)}{included}"


def describe_release_conflict(name: str, namespace: str, deployment: str) -> str:
    """Explain why a Deployment cannot be rolled back while the release ``name`` is unfinished."""
    return (
        f"a release of deployment/{deployment} is running and would overwrite the rollback. To return to the release "
        f"from before it: {operation_command('cancel', name, namespace)}"
    )


def convert_or_default(value: Any, cls: type[T]) -> T:
    try:
        return msgspec.convert(value, cls)
    except msgspec.ValidationError:
        return cls()
