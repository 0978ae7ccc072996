"""Make the decoded pods of one workload share their equal parts, which are most of a pod's memory. Pure."""

from __future__ import annotations

from typing import TypeVar

from msgspec.structs import replace

from orchestr8.api.fields import ApiStruct
from orchestr8.api.pods.pod import Pod, PodStatus

T = TypeVar("T", bound=ApiStruct)

_WORKLOADS = 256  # the pods of a workload are written, and listed in a snapshot, close together
_METADATA_FIELDS = ("labels", "annotations", "owner_references", "generate_name", "namespace")
_CONTAINER_FIELDS = ("image", "image_id", "resources", "allocated_resources", "last_state")


class SharedPodParts:
    """The latest pod of each recently seen workload."""

    def __init__(self) -> None:
        self._latest: dict[str, Pod] = {}

    def share(self, pod: Pod) -> Pod:
        """Return a pod that is equal to ``pod``."""
        if pod.status.phase == "Pending":  # such a version is soon replaced
            return pod
        workload = next((each.uid for each in pod.metadata.owner_references), pod.metadata.namespace)
        if (known := self._latest.pop(workload, None)) is not None:
            spec = replace(known.spec, node_name=pod.spec.node_name)
            pod = replace(
                pod,
                metadata=_share_fields(pod.metadata, known.metadata, _METADATA_FIELDS),
                spec=spec if spec == pod.spec else pod.spec,
                status=_share_status(pod.status, known.status),
            )
        self._latest[workload] = pod
        if len(self._latest) > _WORKLOADS:
            del self._latest[next(iter(self._latest))]
        return pod


def _share_status(status: PodStatus, known: PodStatus) -> PodStatus:
    if (len(status.conditions), len(status.container_statuses)) != (
        len(known.conditions),
        len(known.container_statuses),
    ):
        return status
    conditions = zip(status.conditions, known.conditions, strict=True)
    containers = zip(status.container_statuses, known.container_statuses, strict=True)
    return replace(
        status,
        conditions=tuple(old if new == old else _share_fields(new, old, ("type", "status")) for new, old in conditions),
        container_statuses=tuple(_share_fields(new, old, _CONTAINER_FIELDS) for new, old in containers),
    )


def _share_fields(new: T, old: T, names: tuple[str, ...]) -> T:
    return replace(new, **{name: value for name in names if (value := getattr(old, name)) == getattr(new, name)})
