"""Pod, its template and the request bodies of its subresources. All pod models can be imported from here.

Source: the Kubernetes API reference, "Pod".
"""

from __future__ import annotations

from typing import Annotated, Any

from orchestr8.api.fields import ApiStruct, Int32, Int64, Quantity, about, always, empty
from orchestr8.api.meta import DeleteOptions, LocalObjectReference, Object, ObjectMeta, ObjectReference
from orchestr8.api.pods.container import (
    AppArmorProfile,
    Capabilities,
    ConfigMapEnvSource,
    ConfigMapKeySelector,
    Container,
    ContainerPort,
    ContainerResizePolicy,
    ContainerResourceClaim,
    EnvFromSource,
    EnvVar,
    EnvVarSource,
    EphemeralContainer,
    ExecAction,
    FileKeySelector,
    GRPCAction,
    HTTPGetAction,
    HTTPHeader,
    Lifecycle,
    LifecycleHandler,
    ObjectFieldSelector,
    Probe,
    ResourceFieldSelector,
    ResourceRequirements,
    SeccompProfile,
    SecretEnvSource,
    SecretKeySelector,
    SecurityContext,
    SELinuxOptions,
    SleepAction,
    TCPSocketAction,
    VolumeDevice,
    VolumeMount,
)
from orchestr8.api.pods.device_claims import PodResourceClaim
from orchestr8.api.pods.placement import (
    Affinity,
    NodeAffinity,
    NodeSelector,
    NodeSelectorRequirement,
    NodeSelectorTerm,
    PodAffinity,
    PodAffinityTerm,
    PodAntiAffinity,
    PreferredSchedulingTerm,
    Toleration,
    TopologySpreadConstraint,
    WeightedPodAffinityTerm,
)
from orchestr8.api.pods.status import (
    ContainerState,
    ContainerStateRunning,
    ContainerStateTerminated,
    ContainerStateWaiting,
    ContainerStatus,
    HostIP,
    PodCondition,
    PodIP,
    PodStatus,
)
from orchestr8.api.pods.volumes import (
    ConfigMapProjection,
    ConfigMapVolumeSource,
    DownwardAPIProjection,
    DownwardAPIVolumeFile,
    DownwardAPIVolumeSource,
    EmptyDirVolumeSource,
    EphemeralVolumeSource,
    HostPathVolumeSource,
    ImageVolumeSource,
    KeyToPath,
    NFSVolumeSource,
    PersistentVolumeClaimVolumeSource,
    ProjectedVolumeSource,
    SecretProjection,
    SecretVolumeSource,
    ServiceAccountTokenProjection,
    Volume,
    VolumeProjection,
)

__all__ = [
    "Affinity",
    "AppArmorProfile",
    "Binding",
    "Capabilities",
    "ConfigMapEnvSource",
    "ConfigMapKeySelector",
    "ConfigMapProjection",
    "ConfigMapVolumeSource",
    "Container",
    "ContainerPort",
    "ContainerResizePolicy",
    "ContainerResourceClaim",
    "ContainerState",
    "ContainerStateRunning",
    "ContainerStateTerminated",
    "ContainerStateWaiting",
    "ContainerStatus",
    "DownwardAPIProjection",
    "DownwardAPIVolumeFile",
    "DownwardAPIVolumeSource",
    "EmptyDirVolumeSource",
    "EnvFromSource",
    "EnvVar",
    "EnvVarSource",
    "EphemeralContainer",
    "EphemeralVolumeSource",
    "Eviction",
    "ExecAction",
    "FileKeySelector",
    "GRPCAction",
    "HTTPGetAction",
    "HTTPHeader",
    "HostAlias",
    "HostIP",
    "HostPathVolumeSource",
    "ImageVolumeSource",
    "KeyToPath",
    "Lifecycle",
    "LifecycleHandler",
    "NFSVolumeSource",
    "NodeAffinity",
    "NodeSelector",
    "NodeSelectorRequirement",
    "NodeSelectorTerm",
    "ObjectFieldSelector",
    "PersistentVolumeClaimVolumeSource",
    "Pod",
    "PodAffinity",
    "PodAffinityTerm",
    "PodAntiAffinity",
    "PodCondition",
    "PodDNSConfig",
    "PodDNSConfigOption",
    "PodIP",
    "PodOS",
    "PodReadinessGate",
    "PodSchedulingGate",
    "PodSecurityContext",
    "PodSpec",
    "PodStatus",
    "PodTemplateSpec",
    "PreferredSchedulingTerm",
    "Probe",
    "ProjectedVolumeSource",
    "ResourceFieldSelector",
    "ResourceRequirements",
    "SELinuxOptions",
    "SeccompProfile",
    "SecretEnvSource",
    "SecretKeySelector",
    "SecretProjection",
    "SecretVolumeSource",
    "SecurityContext",
    "ServiceAccountTokenProjection",
    "SleepAction",
    "Sysctl",
    "TCPSocketAction",
    "Toleration",
    "TopologySpreadConstraint",
    "Volume",
    "VolumeDevice",
    "VolumeMount",
    "VolumeProjection",
    "WeightedPodAffinityTerm",
]


class Sysctl(ApiStruct, frozen=True, kw_only=True):
    """A Sysctl is a kernel parameter of the pod."""

    name: Annotated[str, about("Name of the parameter.")] = always("")
    value: Annotated[str, about("Value of the parameter.")] = always("")


class PodSecurityContext(ApiStruct, frozen=True, kw_only=True):
    """PodSecurityContext sets the privileges of all containers of a pod."""

    app_armor_profile: Annotated[AppArmorProfile | None, about("AppArmor profile.")] = None
    fs_group: Annotated[Int64 | None, about("Group ID that owns the files in volumes.", zero_matters=True)] = None
    fs_group_change_policy: Annotated[str | None, about("When to change the ownership of a volume's files.")] = None
    run_as_group: Annotated[Int64 | None, about("Group ID of the processes.", zero_matters=True)] = None
    run_as_non_root: Annotated[
        bool | None, about("Fail to start a container that would run as root (UID 0).", zero_matters=True)
    ] = None
    run_as_user: Annotated[
        Int64 | None, about("User ID of the processes. Defaults to the image's user.", zero_matters=True)
    ] = None
    se_linux_change_policy: Annotated[str | None, about("How SELinux labels are applied to volumes.")] = None
    se_linux_options: Annotated[SELinuxOptions | None, about("SELinux label.")] = None
    seccomp_profile: Annotated[SeccompProfile | None, about("Seccomp profile that restricts system calls.")] = None
    supplemental_groups: Annotated[tuple[Int64, ...], about("Additional group IDs of the processes.")] = ()
    supplemental_groups_policy: Annotated[
        str | None, about("Whether the image's groups are included: Merge or Strict.")
    ] = None
    sysctls: Annotated[tuple[Sysctl, ...], about("Kernel parameters.")] = ()
    windows_options: Annotated[dict[str, Any] | None, about("Settings for Windows containers.")] = None


class HostAlias(ApiStruct, frozen=True, kw_only=True):
    """A HostAlias is an entry in the pod's hosts file."""

    hostnames: Annotated[tuple[str, ...], about("Host names for the IP address.")] = ()
    ip: Annotated[str, about("IP address.")] = always("")


class PodDNSConfigOption(ApiStruct, frozen=True, kw_only=True):
    """A PodDNSConfigOption is an option of the pod's DNS resolver."""

    name: Annotated[str | None, about("Name of the option.")] = None
    value: Annotated[str | None, about("Value of the option.", zero_matters=True)] = None


class PodDNSConfig(ApiStruct, frozen=True, kw_only=True):
    """PodDNSConfig holds DNS resolver settings that are added to those from dnsPolicy."""

    nameservers: Annotated[tuple[str, ...], about("IP addresses of name servers.")] = ()
    options: Annotated[tuple[PodDNSConfigOption, ...], about("Options of the resolver.")] = ()
    searches: Annotated[tuple[str, ...], about("Search domains.")] = ()


class PodOS(ApiStruct, frozen=True, kw_only=True):
    """PodOS names the operating system that a pod needs."""

    name: Annotated[str, about("linux or windows.")] = always("")


class PodReadinessGate(ApiStruct, frozen=True, kw_only=True):
    """A PodReadinessGate names an additional, externally set condition that must be true for the pod to be ready."""

    condition_type: Annotated[str, about("Type of the condition.")] = always("")


class PodSchedulingGate(ApiStruct, frozen=True, kw_only=True):
    """A PodSchedulingGate keeps a pod from being scheduled until the gate is removed."""

    name: Annotated[str, about("Name of the gate.")] = always("")


class PodSpec(ApiStruct, frozen=True, kw_only=True):
    """PodSpec describes the desired state of a pod: its containers and how they run."""

    active_deadline_seconds: Annotated[
        Int64 | None, about("Seconds after which a running pod is terminated.", zero_matters=True)
    ] = None
    affinity: Annotated[Affinity | None, about("Affinity and anti-affinity rules for scheduling.")] = None
    automount_service_account_token: Annotated[
        bool | None, about("Whether an API token is mounted into the pod automatically.", zero_matters=True)
    ] = None
    containers: Annotated[tuple[Container, ...], about("Containers of the pod; at least one.", merge_key="name")] = (
        always(())
    )
    dns_config: Annotated[PodDNSConfig | None, about("Additional DNS resolver settings.")] = None
    dns_policy: Annotated[str | None, about("ClusterFirst, ClusterFirstWithHostNet, Default or None.")] = None
    enable_service_links: Annotated[
        bool | None, about("Whether to add environment variables for Services.", zero_matters=True)
    ] = None
    ephemeral_containers: Annotated[
        tuple[EphemeralContainer, ...], about("Containers added to a running pod for debugging.", merge_key="name")
    ] = ()
    eviction_responders: Annotated[
        tuple[dict[str, Any], ...], about("Components that take part in the pod's eviction.", merge_key="name")
    ] = ()
    host_aliases: Annotated[tuple[HostAlias, ...], about("Entries for the pod's hosts file.", merge_key="ip")] = ()
    host_ipc: Annotated[bool | None, about("Use the node's IPC namespace.")] = None
    host_network: Annotated[bool | None, about("Use the node's network namespace.")] = None
    host_pid: Annotated[bool | None, about("Use the node's PID namespace.")] = None
    host_users: Annotated[
        bool | None,
        about(
            "Use the node's user namespace. If false, the pod's root is unprivileged on the node.", zero_matters=True
        ),
    ] = None
    hostname: Annotated[str | None, about("Host name of the pod. Defaults to the pod's name.")] = None
    hostname_override: Annotated[
        str | None, about("Host name that overrides all other settings.", zero_matters=True)
    ] = None
    image_pull_secrets: Annotated[
        tuple[LocalObjectReference, ...],
        about("Secrets with registry credentials for pulling images.", merge_key="name"),
    ] = ()
    init_containers: Annotated[
        tuple[Container, ...],
        about("Containers that run to completion, in order, before the main containers start.", merge_key="name"),
    ] = ()
    node_name: Annotated[str | None, about("Node that runs the pod. Set once, usually by the scheduler.")] = None
    node_selector: Annotated[dict[str, str], about("Labels that the node must have.", atomic=True)] = {}
    os: Annotated[PodOS | None, about("Operating system that the pod needs.")] = None
    overhead: Annotated[dict[str, Quantity], about("Resources that the pod uses in addition to its containers.")] = {}
    preemption_policy: Annotated[str | None, about("Whether the pod may preempt other pods.", zero_matters=True)] = None
    priority: Annotated[Int32 | None, about("Priority of the pod. Higher is more important.", zero_matters=True)] = None
    priority_class_name: Annotated[str | None, about("Name of the pod's PriorityClass.")] = None
    readiness_gates: Annotated[
        tuple[PodReadinessGate, ...], about("Additional conditions for the pod to be ready.")
    ] = ()
    resource_claims: Annotated[
        tuple[PodResourceClaim, ...], about("Device claims of the pod.", merge_key="name", strategy="merge,retainKeys")
    ] = ()
    resources: Annotated[ResourceRequirements | None, about("Requests and limits of the pod as a whole.")] = None
    restart_policy: Annotated[
        str | None, about("When to restart containers: Always, OnFailure or Never. Defaults to Always.")
    ] = None
    runtime_class_name: Annotated[str | None, about("Name of the pod's RuntimeClass.", zero_matters=True)] = None
    scheduler_name: Annotated[str | None, about("Scheduler that places the pod.")] = None
    scheduling_gates: Annotated[
        tuple[PodSchedulingGate, ...], about("The pod is not scheduled until all gates are removed.", merge_key="name")
    ] = ()
    scheduling_group: Annotated[dict[str, Any] | None, about("Group of pods that are scheduled together.")] = None
    security_context: Annotated[PodSecurityContext | None, about("Privileges and security restrictions.")] = None
    service_account: Annotated[str | None, about("Deprecated alias of serviceAccountName.")] = None
    service_account_name: Annotated[str | None, about("Name of the ServiceAccount that the pod runs as.")] = None
    set_hostname_as_fqdn: Annotated[
        bool | None, about("Whether the host name is the fully qualified domain name.", zero_matters=True)
    ] = None
    share_process_namespace: Annotated[
        bool | None, about("Whether containers see each other's processes.", zero_matters=True)
    ] = None
    subdomain: Annotated[str | None, about("Subdomain in the pod's fully qualified host name.")] = None
    termination_grace_period_seconds: Annotated[
        Int64 | None, about("Seconds between SIGTERM and SIGKILL. Defaults to 30.", zero_matters=True)
    ] = None
    tolerations: Annotated[tuple[Toleration, ...], about("Taints that the pod tolerates.")] = ()
    topology_spread_constraints: Annotated[
        tuple[TopologySpreadConstraint, ...],
        about(
            "How evenly pods are spread across topology domains.",
            merge_key="topologyKey",
            map_keys=("topologyKey", "whenUnsatisfiable"),
        ),
    ] = ()
    volumes: Annotated[
        tuple[Volume, ...], about("Volumes that containers may mount.", merge_key="name", strategy="merge,retainKeys")
    ] = ()

    @property
    def sidecars(self) -> tuple[Container, ...]:
        """Return the init containers that keep running alongside the main containers."""
        return tuple(container for container in self.init_containers if container.is_sidecar)

    @property
    def lasting_containers(self) -> tuple[Container, ...]:
        """Return the long-running containers: the sidecars and the main containers."""
        return (*self.sidecars, *self.containers)

    @property
    def init_and_main_containers(self) -> tuple[Container, ...]:
        """Return the containers that the pod is created with, in start order."""
        return (*self.init_containers, *self.containers)

    @property
    def all_containers(self) -> tuple[Container, ...]:
        """Return all of the pod's containers, including ephemeral containers."""
        return (*self.init_containers, *self.containers, *self.ephemeral_containers)


class PodTemplateSpec(ApiStruct, frozen=True, kw_only=True):
    """PodTemplateSpec describes the pods that a workload creates."""

    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[PodSpec, about("Desired state.")] = empty(PodSpec)


class Pod(Object, frozen=True, kw_only=True):
    """A Pod is a group of containers that run together on one node and share an IP address."""

    api_version: str = always("v1")
    kind: str = always("Pod")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[PodSpec, about("Desired state.")] = empty(PodSpec)
    status: Annotated[PodStatus, about("Observed state. Set by the system, not by users.")] = empty(PodStatus)

    @property
    def is_ready(self) -> bool:
        return self.status.is_ready

    @property
    def has_finished(self) -> bool:
        """Return whether the pod has succeeded or failed. Both phases are final."""
        return self.status.has_finished


class Binding(Object, frozen=True, kw_only=True):
    """A Binding assigns a pod to a node. It is posted to bindings, or to the pod's binding subresource."""

    api_version: str = always("v1")
    kind: str = always("Binding")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    target: Annotated[ObjectReference, about("Node to bind the pod to.")] = empty(ObjectReference)


class Eviction(Object, frozen=True, kw_only=True):
    """An Eviction requests the removal of a pod from its node. It is posted to the pod's eviction subresource."""

    api_version: str = always("policy/v1")
    kind: str = always("Eviction")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    delete_options: Annotated[DeleteOptions | None, about("Options for deleting the pod.")] = None
