"""Operation, the stored form of long work such as a restore.

It is a bundled custom kind, so masters of earlier releases can store and serve it. A definition cannot extend the
built-in group orchestr8.io, which is why the kind has a group of its own.
"""

from __future__ import annotations

import datetime as dt
from typing import Any, TypeVar

import msgspec

from orchestr8.api.custom.object import CustomObject, with_content
from orchestr8.api.meta import ObjectMeta

T = TypeVar("T")
GROUP, PLURAL = "ops.orchestr8.io", "operations"
API_VERSION, STORED_KIND = f"{GROUP}/v1", f"Operation.{GROUP}"
AUTOMATIC_PREFIX = "auto-"  # of the names of operations that the leader starts by itself
REQUESTED_BY = "orchestr8.io/requested-by"  # annotation, by which admission recognizes a copy of an earlier operation

PENDING, RUNNING, UNDOING = "Pending", "Running", "Undoing"
SUCCEEDED, FAILED, CANCELLED = FINAL_PHASES = "Succeeded", "Failed", "Cancelled"
BACKUP, RESTORE, MOVE, ROLLBACK = "Backup", "Restore", "Move", "Rollback"


class _Parameters(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True, omit_defaults=True):
    pass


class RestoreParameters(_Parameters, frozen=True):
    """``source`` is "latest", or the ID of a backup or trash entry. ``source_claim`` is NAMESPACE/CLAIM."""

    source: str = ""
    source_claim: str = ""
    node: str = ""


class MoveParameters(_Parameters, frozen=True):
    node: str = ""
    storage_class: str = ""
    stop_pods: bool = False


class RollbackParameters(_Parameters, frozen=True):
    """``token`` identifies the plan that the user has confirmed."""

    revision: int = 0
    token: str = ""


# The types that users can request.
PARAMETERS: dict[str, type[msgspec.Struct]] = {
    BACKUP: _Parameters,
    RESTORE: RestoreParameters,
    MOVE: MoveParameters,
    ROLLBACK: RollbackParameters,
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


class OperationFailure(msgspec.Struct, frozen=True):
    """The fields of the API's Status for the error that ended an operation."""

    code: int
    reason: str
    message: str


class OperationStatus(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """``committed`` is set once the operation may have changed data, and ``state`` is what it then needs to resume.

    ``revision`` is the store's revision at the last write, which reveals a later restore of the cluster's state.
    """

    phase: str = ""
    message: str = ""
    step: str = ""
    progress: str = ""
    bytes: int = 0
    total_bytes: int = 0
    result: Any = None
    error: OperationFailure | None = None
    started_at: dt.datetime | None = None
    updated_at: dt.datetime | None = None
    requester: OperationRequester = OperationRequester()
    committed: bool = False
    state: Any = None
    revision: int = 0
    seal: str = ""


class Operation(msgspec.Struct, frozen=True):
    """A typed view of the stored object."""

    obj: CustomObject
    spec: OperationSpec
    status: OperationStatus

    @classmethod
    def of(cls, obj: CustomObject) -> Operation:
        """Return the view. A malformed spec or status, which an earlier master may have admitted, is empty."""
        return cls(obj, _convert(obj.spec, OperationSpec), _convert(obj.status, OperationStatus))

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
    def is_automatic(self) -> bool:
        return self.name.startswith(AUTOMATIC_PREFIX)

    @property
    def is_finished(self) -> bool:
        return self.status.phase in FINAL_PHASES

    def with_status(self, **changes: Any) -> Operation:
        status = msgspec.json.decode(msgspec.json.encode(msgspec.structs.replace(self.status, **changes)))
        return Operation.of(with_content(self.obj, status=status))


def _convert(value: Any, cls: type[T]) -> T:
    try:
        return msgspec.convert(value, cls)
    except msgspec.ValidationError:
        return cls()
