"""The status that a node's agent reports for a pod and its containers.

Import these through ``api.pods.pod``. Source: the Kubernetes API reference, "Pod", section PodStatus.
"""

from __future__ import annotations

from typing import Annotated, Any

from orchestr8.api.fields import ApiStruct, Int32, Int64, Quantity, Time, about, always, empty
from orchestr8.api.machinery.conditions import FINISHED_PHASES
from orchestr8.api.pods.container import ResourceRequirements
from orchestr8.api.pods.device_claims import PodResourceClaimStatus

BUILDING = "orchestr8.io/Building"  # on a build pod: False while its build waits for others, and True while it runs
# The conditions that only a pod's node writes. It also adds PodScheduled to a pod that was created with nodeName, and
# DisruptionTarget, with the reason EVICTED_BY_NODE, to a pod that it evicts.
NODE_CONDITIONS = frozenset(
    {"PodReadyToStartContainers", "Initialized", "ContainersReady", "Ready", "PodResizePending", "PodResizeInProgress"}
) | {BUILDING}
EVICTED_BY_NODE = "TerminationByKubelet"


class PodCondition(ApiStruct, frozen=True, kw_only=True):
    """PodCondition describes one aspect of a pod's state: PodScheduled, Initialized, ContainersReady or Ready."""

    type: Annotated[str, about("Type of the condition.")] = always("")
    status: Annotated[str, about("True, False or Unknown.")] = always("")
    last_probe_time: Annotated[Time | None, about("Time of the last check.")] = None
    last_transition_time: Annotated[Time | None, about("Time of the last status change.")] = None
    message: Annotated[str | None, about("Human-readable explanation.")] = None
    observed_generation: Annotated[Int64 | None, about("Generation of the spec that this status is based on.")] = None
    reason: Annotated[str | None, about("Machine-readable, one-word reason.")] = None


class ContainerStateRunning(ApiStruct, frozen=True, kw_only=True):
    """ContainerStateRunning describes a running container."""

    started_at: Annotated[Time | None, about("Time at which the container started.")] = None


class ContainerStateTerminated(ApiStruct, frozen=True, kw_only=True):
    """ContainerStateTerminated describes a container that has exited."""

    container_id: Annotated[str | None, about("Container ID in the runtime, such as podman://<id>.")] = None
    exit_code: Annotated[Int32, about("Exit code of the container.")] = always(0)
    finished_at: Annotated[Time | None, about("Time at which the container exited.")] = None
    message: Annotated[str | None, about("Human-readable explanation.")] = None
    reason: Annotated[str | None, about("Machine-readable, one-word reason.")] = None
    signal: Annotated[Int32 | None, about("Signal that terminated the container.")] = None
    started_at: Annotated[Time | None, about("Time at which the container started.")] = None


class ContainerStateWaiting(ApiStruct, frozen=True, kw_only=True):
    """ContainerStateWaiting describes a container that is waiting to start or restart."""

    message: Annotated[str | None, about("Human-readable explanation.")] = None
    reason: Annotated[str | None, about("Machine-readable, one-word reason.")] = None


class ContainerState(ApiStruct, frozen=True, kw_only=True):
    """ContainerState holds the state of a container. Exactly one of waiting, running and terminated is set."""

    running: Annotated[ContainerStateRunning | None, about("Set while the container is running.")] = None
    terminated: Annotated[ContainerStateTerminated | None, about("Set after the container has exited.")] = None
    waiting: Annotated[ContainerStateWaiting | None, about("Set while the container is waiting to start.")] = None


class ContainerStatus(ApiStruct, frozen=True, kw_only=True):
    """ContainerStatus describes the observed state of one container."""

    name: Annotated[str, about("Name of the container.")] = always("")
    allocated_resources: Annotated[dict[str, Quantity], about("Resources reserved on the node.")] = {}
    allocated_resources_status: Annotated[
        tuple[dict[str, Any], ...], about("Health of the allocated devices.", merge_key="name")
    ] = ()
    container_id: Annotated[str | None, about("Container ID in the runtime, such as podman://<id>.")] = None
    image: Annotated[str, about("Image that the container is running.")] = always("")
    image_id: Annotated[str, about("Digest of that image.")] = always("")
    last_state: Annotated[ContainerState, about("State at the container's previous termination.")] = empty(
        ContainerState
    )
    ready: Annotated[bool, about("Whether the container passes its readiness probe.")] = always(False)
    resources: Annotated[ResourceRequirements | None, about("Requests and limits, such as cpu and memory.")] = None
    restart_count: Annotated[Int32, about("Number of times that the container has restarted.")] = always(0)
    started: Annotated[bool | None, about("Whether the container has passed its startup probe.", zero_matters=True)] = (
        None
    )
    state: Annotated[ContainerState | None, about("Current state of the container.")] = None
    stop_signal: Annotated[str | None, about("Signal that stops the container.", zero_matters=True)] = None
    user: Annotated[dict[str, Any] | None, about("User that the container runs as.")] = None
    volume_mounts: Annotated[
        tuple[dict[str, Any], ...], about("Status of the volume mounts.", merge_key="mountPath")
    ] = ()


class HostIP(ApiStruct, frozen=True, kw_only=True):
    """A HostIP is an address of the pod's node."""

    ip: Annotated[str, about("IP address.")] = always("")


class PodIP(ApiStruct, frozen=True, kw_only=True):
    """A PodIP is an address of the pod."""

    ip: Annotated[str, about("IP address.")] = always("")


class PodStatus(ApiStruct, frozen=True, kw_only=True):
    """PodStatus describes the observed state of a pod, as last reported by its node."""

    allocated_resources: Annotated[dict[str, Quantity], about("Resources reserved on the node.")] = {}
    conditions: Annotated[tuple[PodCondition, ...], about("Current conditions, one per type.", merge_key="type")] = ()
    container_statuses: Annotated[tuple[ContainerStatus, ...], about("State of each container.")] = ()
    ephemeral_container_statuses: Annotated[
        tuple[ContainerStatus, ...], about("State of each ephemeral container.")
    ] = ()
    extended_resource_claim_status: Annotated[
        dict[str, Any] | None, about("Device claim created for extended resources.")
    ] = None
    host_ip: Annotated[str | None, about("IP address of the node.")] = None
    host_ips: Annotated[tuple[HostIP, ...], about("IP addresses of the node.", merge_key="ip", list_type="atomic")] = ()
    init_container_statuses: Annotated[tuple[ContainerStatus, ...], about("State of each init container.")] = ()
    message: Annotated[str | None, about("Human-readable explanation.")] = None
    node_allocatable_resource_claim_statuses: Annotated[
        tuple[dict[str, Any], ...], about("Device claims that count as node resources.", merge_key="resourceClaimName")
    ] = ()
    nominated_node_name: Annotated[str | None, about("Node on which other pods are being preempted for this pod.")] = (
        None
    )
    observed_generation: Annotated[Int64 | None, about("Generation of the spec that this status is based on.")] = None
    phase: Annotated[str | None, about("Pending, Running, Succeeded, Failed or Unknown.")] = None
    pod_ip: Annotated[str | None, about("IP address of the pod.")] = None
    pod_ips: Annotated[tuple[PodIP, ...], about("IP addresses of the pod.", merge_key="ip")] = ()
    qos_class: Annotated[str | None, about("Guaranteed, Burstable or BestEffort.")] = None
    reason: Annotated[str | None, about("Machine-readable, one-word reason.")] = None
    resize: Annotated[str | None, about("State of a resource resize.")] = None
    resource_claim_statuses: Annotated[
        tuple[PodResourceClaimStatus, ...],
        about("The claims created from templates.", merge_key="name", strategy="merge,retainKeys"),
    ] = ()
    resources: Annotated[ResourceRequirements | None, about("Requests and limits, such as cpu and memory.")] = None
    start_time: Annotated[Time | None, about("Time at which the node accepted the pod.")] = None
    volume_health: Annotated[tuple[dict[str, Any], ...], about("Health of volumes.", map_keys=("name",))] = ()

    @property
    def is_ready(self) -> bool:
        return any(condition.type == "Ready" and condition.status == "True" for condition in self.conditions)

    @property
    def has_finished(self) -> bool:
        """Return whether the pod has succeeded or failed. Both phases are final."""
        return self.phase in FINISHED_PHASES
