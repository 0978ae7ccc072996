"""Node and Lease. Source: the Kubernetes API reference, "Cluster Resources"."""

from __future__ import annotations

import datetime as dt
from typing import Annotated, Any

from orchestr8.api.cluster.image_settings import NewestImage
from orchestr8.api.cluster.network_settings import NodeOverlay
from orchestr8.api.fields import ApiStruct, Int32, Int64, MicroTime, Quantity, Time, about, always, change, empty
from orchestr8.api.machinery.columns import AGE, NAME, NONE, Cell, Column, age
from orchestr8.api.machinery.conditions import find_condition, has_condition
from orchestr8.api.machinery.kind import STATUS, Kind, proxy
from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.pods.container_validation import check_quantities
from orchestr8.api.pods.placement_validation import EFFECTS
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors

KUBELET_PORT = 10250

# Annotation of a Node that has not registered since `master init --restore`. A host that lost its disk may join as it.
AWAITS_HOST = "orchestr8.io/awaits-host"


class Taint(ApiStruct, frozen=True, kw_only=True):
    """A Taint keeps pods that do not tolerate it off a node."""

    effect: Annotated[str, about("NoSchedule, PreferNoSchedule or NoExecute.")] = always("")
    key: Annotated[str, about("Key of the taint.")] = always("")
    time_added: Annotated[Time | None, about("Time at which the taint was added.")] = None
    value: Annotated[str | None, about("Value of the taint.")] = None


class NodeSpec(ApiStruct, frozen=True, kw_only=True):
    """NodeSpec describes what operators and controllers have set for a node."""

    config_source: Annotated[dict[str, Any] | None, about("No longer used.")] = None
    external_id: Annotated[str | None, about("No longer used.")] = None
    pod_cidr: Annotated[str | None, about("CIDR for the node's pods. Immutable once set.")] = None
    pod_cidrs: Annotated[
        tuple[str, ...], about("CIDRs for the node's pods, one per IP family.", list_type="set", strategy="merge")
    ] = ()
    pod_preemption_policy: Annotated[dict[str, Any] | None, about("Which pods may be preempted on this node.")] = None
    provider_id: Annotated[str | None, about("ID of the host at its infrastructure provider.")] = None
    taints: Annotated[tuple[Taint, ...], about("Taints of the node.")] = ()
    unschedulable: Annotated[bool | None, about("Whether the node is cordoned, which keeps new pods off it.")] = None

    @property
    def pod_ranges(self) -> tuple[str, ...]:
        """Return the node's pod CIDRs, one per IP family. As in Kubernetes, a Node may have only podCIDR."""
        return self.pod_cidrs or tuple(filter(None, (self.pod_cidr,)))


class NodeAddress(ApiStruct, frozen=True, kw_only=True):
    """A NodeAddress is an address of a node."""

    type: Annotated[str, about("InternalIP, ExternalIP or Hostname.")] = always("")
    address: Annotated[str, about("IP address or host name.")] = always("")


class NodeCondition(ApiStruct, frozen=True, kw_only=True):
    """NodeCondition describes one aspect of a node's state: Ready, MemoryPressure, DiskPressure or PIDPressure."""

    type: Annotated[str, about("Type of the condition.")] = always("")
    status: Annotated[str, about("True, False or Unknown.")] = always("")
    last_heartbeat_time: Annotated[Time | None, about("Time of the last report.")] = None
    last_transition_time: Annotated[Time | None, about("Time of the last status change.")] = None
    message: Annotated[str | None, about("Human-readable explanation.")] = None
    reason: Annotated[str | None, about("Machine-readable, one-word reason.")] = None


class DaemonEndpoint(ApiStruct, frozen=True, kw_only=True, rename={"port": "Port"}):
    """A DaemonEndpoint is the port of a daemon on a node."""

    port: Annotated[Int32, about("Port number.")] = always(0)


class NodeDaemonEndpoints(ApiStruct, frozen=True, kw_only=True):
    """NodeDaemonEndpoints lists the ports of the daemons on a node."""

    kubelet_endpoint: Annotated[DaemonEndpoint | None, about("Port of the node's agent.")] = None


class ContainerImage(ApiStruct, frozen=True, kw_only=True):
    """A ContainerImage is an image stored on a node."""

    names: Annotated[tuple[str, ...], about("Names by which the image is known.")] = ()
    size_bytes: Annotated[Int64 | None, about("Size in bytes.")] = None


class NodeSwapStatus(ApiStruct, frozen=True, kw_only=True):
    """NodeSwapStatus describes the swap space of a node."""

    capacity: Annotated[Int64 | None, about("Total swap space in bytes.", zero_matters=True)] = None


class NodeSystemInfo(ApiStruct, frozen=True, kw_only=True):
    """NodeSystemInfo lists versions and identifiers of a node."""

    architecture: Annotated[str, about("CPU architecture.")] = always("")
    boot_id: Annotated[str, about("Boot ID, which changes on every boot.")] = always("")
    container_runtime_version: Annotated[str, about("Container runtime and its version.")] = always("")
    kernel_version: Annotated[str, about("Version of the kernel.")] = always("")
    kube_proxy_version: Annotated[str, about("No longer used.")] = always("")
    kubelet_version: Annotated[str, about("Version of the node's agent.")] = always("")
    machine_id: Annotated[str, about("Machine ID of the host.")] = always("")
    operating_system: Annotated[str, about("Operating system.")] = always("")
    os_image: Annotated[str, about("Name of the Linux distribution.")] = always("")
    running_in_user_namespace: Annotated[
        bool | None, about("Whether the node's agent runs in a user namespace.", zero_matters=True)
    ] = None
    swap: Annotated[NodeSwapStatus | None, about("Swap space.")] = None
    system_uuid: Annotated[str, about("Hardware UUID of the host.")] = always("")


class NodeFeatures(ApiStruct, frozen=True, kw_only=True):
    """NodeFeatures lists what the container runtime of a node supports."""

    supplemental_groups_policy: Annotated[
        bool | None, about("Whether the runtime honours supplementalGroupsPolicy.", zero_matters=True)
    ] = None


class NodeStatus(ApiStruct, frozen=True, kw_only=True):
    """NodeStatus describes the observed state of a node."""

    addresses: Annotated[tuple[NodeAddress, ...], about("Addresses of the node.", merge_key="type")] = ()
    allocatable: Annotated[dict[str, Quantity], about("Resources available to pods.")] = {}
    capacity: Annotated[dict[str, Quantity], about("Total resources of the node.")] = {}
    conditions: Annotated[tuple[NodeCondition, ...], about("Current conditions, one per type.", merge_key="type")] = ()
    config: Annotated[dict[str, Any] | None, about("No longer used.")] = None
    daemon_endpoints: Annotated[NodeDaemonEndpoints | None, about("Ports of daemons on the node.")] = None
    declared_features: Annotated[tuple[str, ...], about("Features that the node declares support for.")] = ()
    devices: Annotated[dict[str, tuple[str, ...]], about("Devices of the node, by extended resource name.")] = {}
    features: Annotated[NodeFeatures | None, about("Features of the container runtime.")] = None
    finished_handover: Annotated[
        Time | None, about("Time of the last move of the floating address after which the node finished its requests.")
    ] = None
    images: Annotated[tuple[ContainerImage, ...], about("Images stored on the node.")] = ()
    newest_images: Annotated[
        tuple[NewestImage, ...], about("Latest images in the registries, if checkForNewer is on.")
    ] = ()
    node_info: Annotated[NodeSystemInfo | None, about("Versions and identifiers of the node.")] = None
    overlay: Annotated[NodeOverlay | None, about("State of the node in the overlay network.")] = None
    phase: Annotated[str | None, about("Phase of the node.")] = None
    runtime_handlers: Annotated[tuple[dict[str, Any], ...], about("Available runtime handlers.")] = ()
    unreachable_nfs_servers: Annotated[tuple[str, ...] | None, about("NFS servers that the node cannot use.")] = None
    volumes_attached: Annotated[tuple[dict[str, Any], ...], about("Volumes attached to the node.")] = ()
    volumes_in_use: Annotated[tuple[str, ...], about("Volumes in use on the node.")] = ()


class Node(Object, frozen=True, kw_only=True):
    """A Node is a host that runs pods."""

    api_version: str = always("v1")
    kind: str = always("Node")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[NodeSpec, about("Desired state.")] = empty(NodeSpec)
    status: Annotated[NodeStatus, about("Observed state. Set by the system, not by users.")] = empty(NodeStatus)

    @property
    def is_ready(self) -> bool:
        return has_condition(self, "Ready")

    @property
    def internal_addresses(self) -> list[str]:
        """Return the addresses at which other nodes reach this node."""
        return [address.address for address in self.status.addresses if address.type == "InternalIP"]


class LeaseSpec(ApiStruct, frozen=True, kw_only=True):
    """LeaseSpec describes who holds a lease and until when."""

    acquire_time: Annotated[MicroTime | None, about("Time at which the holder acquired the lease.")] = None
    holder_identity: Annotated[str | None, about("Identity of the holder.", zero_matters=True)] = None
    lease_duration_seconds: Annotated[
        Int32 | None, about("Seconds for which the lease is valid after a renewal.", zero_matters=True)
    ] = None
    lease_transitions: Annotated[
        Int32 | None, about("Number of times that the holder has changed.", zero_matters=True)
    ] = None
    preferred_holder: Annotated[str | None, about("Identity of the preferred holder.", zero_matters=True)] = None
    renew_time: Annotated[MicroTime | None, about("Time of the last renewal.")] = None
    strategy: Annotated[str | None, about("Strategy for choosing the holder.", zero_matters=True)] = None


class Lease(Object, frozen=True, kw_only=True):
    """A Lease is a lock that expires unless its holder renews it regularly."""

    api_version: str = always("coordination.k8s.io/v1")
    kind: str = always("Lease")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[LeaseSpec, about("Desired state.")] = empty(LeaseSpec)


def default_node(node: Node) -> Node:
    if node.status.allocatable or not node.status.capacity:
        return node
    return change(node, status=change(node.status, allocatable=node.status.capacity))


def check_node(errors: FieldErrors, node: Node) -> None:
    taints: set[tuple[str, str]] = set()
    for index, taint in enumerate(node.spec.taints):
        path = f"spec.taints[{index}]"
        if problem := syntax.qualified_name(taint.key):
            errors.invalid(f"{path}.key", taint.key, problem)
        if problem := syntax.label_value(taint.value or ""):
            errors.invalid(f"{path}.value", taint.value, problem)
        errors.one_of(f"{path}.effect", taint.effect, EFFECTS, optional=False)
        if (taint.key, taint.effect) in taints:
            errors.duplicate(path, {"key": taint.key, "effect": taint.effect})
        taints.add((taint.key, taint.effect))
    for index, network in enumerate(node.spec.pod_cidrs):
        if problem := syntax.network(network):
            errors.invalid(f"spec.podCIDRs[{index}]", network, problem)
    check_quantities(errors, node.status.capacity, "status.capacity")
    check_quantities(errors, node.status.allocatable, "status.allocatable")


def check_node_update(errors: FieldErrors, old: Node, new: Node) -> None:
    """Check that the pod CIDR, which running pods use, and the provider ID do not change once set."""
    if old.spec.pod_cidr and old.spec.pod_cidr != new.spec.pod_cidr:
        errors.forbidden("spec.podCIDR", 'node updates may not change podCIDR except from "" to valid')
    if old.spec.provider_id and old.spec.provider_id != new.spec.provider_id:
        errors.forbidden("spec.providerID", 'node updates may not change providerID except from "" to valid')


def check_lease(errors: FieldErrors, lease: Lease) -> None:
    duration = lease.spec.lease_duration_seconds
    if duration is not None and duration <= 0:
        errors.invalid("spec.leaseDurationSeconds", duration, "must be greater than 0")
    errors.at_least("spec.leaseTransitions", lease.spec.lease_transitions, 0)


_ROLE_LABEL = "node-role.kubernetes.io/"


def node_status(node: Node) -> str:
    """Return Ready, NotReady or Unknown, followed by SchedulingDisabled for a cordoned node."""
    ready = find_condition(node, "Ready")
    text = "Unknown" if ready is None else "Ready" if ready.status == "True" else "NotReady"
    return f"{text},SchedulingDisabled" if node.spec.unschedulable else text


def node_row(node: Node, now: dt.datetime, implied_roles: tuple[str, ...] = ()) -> list[Cell]:
    labelled = (key.removeprefix(_ROLE_LABEL) for key in node.metadata.labels if key.startswith(_ROLE_LABEL))
    roles = sorted({*implied_roles, *labelled})
    addresses = {address.type: address.address for address in reversed(node.status.addresses)}
    info = node.status.node_info
    unknown = "<unknown>"
    return [
        node.metadata.name,
        node_status(node),
        ",".join(role for role in roles if role) or NONE,
        age(node.metadata.creation_timestamp, now),
        info.kubelet_version if info is not None else "",
        addresses.get("InternalIP", NONE),
        addresses.get("ExternalIP", NONE),
        (info.os_image if info is not None else "") or unknown,
        (info.kernel_version if info is not None else "") or unknown,
        (info.container_runtime_version if info is not None else "") or unknown,
    ]


def _lease_row(lease: Lease, now: dt.datetime) -> list[Cell]:
    return [lease.metadata.name, lease.spec.holder_identity or "", age(lease.metadata.creation_timestamp, now)]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=Node,
        short_names=("no",),
        namespaced=False,
        subresources=(STATUS, proxy("NodeProxyOptions")),
        level=0,
        selectable_fields={"spec.unschedulable": lambda obj: "true" if obj.spec.unschedulable else "false"},
        defaults=default_node,
        validate=check_node,
        validate_update=check_node_update,
        columns=(
            NAME,
            Column("Status", "Whether the node is ready and accepts new pods."),
            Column("Roles", "Roles of the node, from the list of masters and from its labels."),
            AGE,
            Column("Version", "Version of the agent on the node."),
            Column("Internal-IP", "IP address inside the cluster.", priority=1),
            Column("External-IP", "IP address outside the cluster.", priority=1),
            Column("OS-Image", "Operating system.", priority=1),
            Column("Kernel-Version", "Version of the kernel.", priority=1),
            Column("Container-Runtime", "Container runtime and its version.", priority=1),
        ),
        row=node_row,
    ),
    Kind(
        cls=Lease,
        level=0,
        validate=check_lease,
        columns=(NAME, Column("Holder", "Current holder of the lease."), AGE),
        row=_lease_row,
    ),
)
