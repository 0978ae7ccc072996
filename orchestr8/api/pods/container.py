"""The container models: image, command, environment, ports, resources, probes, hooks, mounts and security.

Import these through ``api.pods.pod``. Source: the Kubernetes API reference, "Pod", section Container.
"""

from __future__ import annotations

from typing import Annotated, Any, ClassVar

from orchestr8.api.fields import ApiStruct, Int32, Int64, IntOrString, Quantity, about, always


class ObjectFieldSelector(ApiStruct, frozen=True, kw_only=True):
    """An ObjectFieldSelector names a field of the pod."""

    ATOMIC: ClassVar[bool] = True

    api_version: Annotated[str | None, about("Group and version of the object's schema.")] = None
    field_path: Annotated[str, about("Path of the field, such as metadata.name or status.podIP.")] = always("")


class ResourceFieldSelector(ApiStruct, frozen=True, kw_only=True):
    """A ResourceFieldSelector names a resource limit or request of a container."""

    ATOMIC: ClassVar[bool] = True

    container_name: Annotated[str | None, about("Name of the container. Defaults to the current container.")] = None
    divisor: Annotated[Quantity | None, about("Unit that the value is divided by. Defaults to 1.")] = None
    resource: Annotated[str, about("Resource to select, such as limits.cpu.")] = always("")


class ConfigMapKeySelector(ApiStruct, frozen=True, kw_only=True):
    """A ConfigMapKeySelector names one entry of a ConfigMap."""

    ATOMIC: ClassVar[bool] = True

    key: Annotated[str, about("Key of the entry.")] = always("")
    name: Annotated[str | None, about("Name of the ConfigMap.")] = None
    optional: Annotated[bool | None, about("Whether the ConfigMap or its key may be missing.", zero_matters=True)] = (
        None
    )


class SecretKeySelector(ApiStruct, frozen=True, kw_only=True):
    """A SecretKeySelector names one entry of a Secret."""

    ATOMIC: ClassVar[bool] = True

    key: Annotated[str, about("Key of the entry.")] = always("")
    name: Annotated[str | None, about("Name of the Secret.")] = None
    optional: Annotated[bool | None, about("Whether the Secret or its key may be missing.", zero_matters=True)] = None


class FileKeySelector(ApiStruct, frozen=True, kw_only=True):
    """A FileKeySelector names one variable in a file of a volume."""

    ATOMIC: ClassVar[bool] = True

    key: Annotated[str, about("Name of the variable in the file.")] = always("")
    optional: Annotated[bool | None, about("Whether the file or its key may be missing.", zero_matters=True)] = None
    path: Annotated[str, about("Path of the file in the volume.")] = always("")
    volume_name: Annotated[str, about("Name of the volume.")] = always("")


class EnvVarSource(ApiStruct, frozen=True, kw_only=True):
    """EnvVarSource describes where the value of an environment variable comes from."""

    config_map_key_ref: Annotated[ConfigMapKeySelector | None, about("An entry of a ConfigMap.")] = None
    field_ref: Annotated[ObjectFieldSelector | None, about("A field of the pod.")] = None
    file_key_ref: Annotated[FileKeySelector | None, about("A variable in a file.")] = None
    resource_field_ref: Annotated[
        ResourceFieldSelector | None, about("A resource limit or request of a container.")
    ] = None
    secret_key_ref: Annotated[SecretKeySelector | None, about("An entry of a Secret.")] = None


class EnvVar(ApiStruct, frozen=True, kw_only=True):
    """An EnvVar is an environment variable of a container."""

    name: Annotated[str, about("Name of the variable.")] = always("")
    value: Annotated[str | None, about("Value of the variable. $(NAME) expands to another variable.")] = None
    value_from: Annotated[EnvVarSource | None, about("Source of the value. Cannot be combined with value.")] = None


class ConfigMapEnvSource(ApiStruct, frozen=True, kw_only=True):
    """A ConfigMapEnvSource turns all entries of a ConfigMap into environment variables."""

    name: Annotated[str | None, about("Name of the ConfigMap.")] = None
    optional: Annotated[bool | None, about("Whether the ConfigMap may be missing.", zero_matters=True)] = None


class SecretEnvSource(ApiStruct, frozen=True, kw_only=True):
    """A SecretEnvSource turns all entries of a Secret into environment variables."""

    name: Annotated[str | None, about("Name of the Secret.")] = None
    optional: Annotated[bool | None, about("Whether the Secret may be missing.", zero_matters=True)] = None


class EnvFromSource(ApiStruct, frozen=True, kw_only=True):
    """An EnvFromSource is a ConfigMap or Secret whose entries become environment variables."""

    config_map_ref: Annotated[ConfigMapEnvSource | None, about("ConfigMap to read variables from.")] = None
    prefix: Annotated[str | None, about("Prefix added to every variable name.")] = None
    secret_ref: Annotated[SecretEnvSource | None, about("Secret to read variables from.")] = None


class ContainerPort(ApiStruct, frozen=True, kw_only=True):
    """A ContainerPort is a port on which a container listens."""

    container_port: Annotated[Int32, about("Port number inside the pod.")] = always(0)
    host_ip: Annotated[str | None, about("Node IP address to bind the host port to.")] = None
    host_port: Annotated[Int32 | None, about("Port on the node that forwards to this port.")] = None
    name: Annotated[str | None, about("Name by which Services and probes may refer to the port.")] = None
    protocol: Annotated[str | None, about("TCP, UDP or SCTP.", default="TCP")] = None


class ContainerResourceClaim(ApiStruct, frozen=True, kw_only=True):
    """A ContainerResourceClaim names a device claim of the pod that a container uses."""

    name: Annotated[str, about("Name of the claim in the pod.")] = always("")
    request: Annotated[str | None, about("Name of a request in the claim. Unset means all requests.")] = None


class ResourceRequirements(ApiStruct, frozen=True, kw_only=True):
    """ResourceRequirements sets how much of each resource is reserved and how much may be used."""

    claims: Annotated[
        tuple[ContainerResourceClaim, ...], about("Device claims that the container uses.", map_keys=("name",))
    ] = ()
    limits: Annotated[dict[str, Quantity], about("Maximum amount of each resource that may be used.")] = {}
    requests: Annotated[dict[str, Quantity], about("Amount of each resource to reserve.")] = {}


class ContainerResizePolicy(ApiStruct, frozen=True, kw_only=True):
    """A ContainerResizePolicy specifies whether a container must restart when one of its resources changes."""

    resource_name: Annotated[str, about("Name of the resource.")] = always("")
    restart_policy: Annotated[str, about("NotRequired or RestartContainer.")] = always("")


class ExecAction(ApiStruct, frozen=True, kw_only=True):
    """An ExecAction runs a command in the container. Exit code 0 is success."""

    command: Annotated[tuple[str, ...], about("Command and arguments. They are not run in a shell.")] = ()


class HTTPHeader(ApiStruct, frozen=True, kw_only=True):
    """An HTTPHeader is a header of the request that a probe or hook sends."""

    name: Annotated[str, about("Name of the header.")] = always("")
    value: Annotated[str, about("Value of the header.")] = always("")


class HTTPGetAction(ApiStruct, frozen=True, kw_only=True):
    """An HTTPGetAction sends an HTTP GET request. Any status from 200 to 399 is success."""

    host: Annotated[str | None, about("Host to connect to. Defaults to the pod's IP address.")] = None
    http_headers: Annotated[tuple[HTTPHeader, ...], about("Headers of the request.")] = ()
    path: Annotated[str | None, about("URL path to request.")] = None
    port: Annotated[IntOrString, about("Port number or, for a probe, the name of a container port.")] = always(0)
    protocol: Annotated[str | None, about("HTTP version to use.")] = None
    scheme: Annotated[str | None, about("HTTP or HTTPS.")] = None


class TCPSocketAction(ApiStruct, frozen=True, kw_only=True):
    """A TCPSocketAction opens a TCP connection. It succeeds when the connection opens."""

    host: Annotated[str | None, about("Host to connect to. Defaults to the pod's IP address.")] = None
    port: Annotated[IntOrString, about("Port number or, for a probe, the name of a container port.")] = always(0)


class GRPCAction(ApiStruct, frozen=True, kw_only=True):
    """A GRPCAction queries a container's gRPC health service."""

    mode: Annotated[str | None, about("Connection mode.", zero_matters=True)] = None
    port: Annotated[Int32, about("Port number.")] = always(0)
    service: Annotated[str | None, about("Name of the service to check.", zero_matters=True)] = None


class SleepAction(ApiStruct, frozen=True, kw_only=True):
    """A SleepAction waits for a number of seconds."""

    seconds: Annotated[Int64, about("Number of seconds to wait.")] = always(0)


class Probe(ApiStruct, frozen=True, kw_only=True):
    """A Probe is a health check that runs periodically while the container is running."""

    exec: Annotated[ExecAction | None, about("Runs a command in the container.")] = None
    failure_threshold: Annotated[
        Int32 | None, about("Consecutive failures after which the probe fails. Defaults to 3.")
    ] = None
    grpc: Annotated[GRPCAction | None, about("Queries the gRPC health service.")] = None
    http_get: Annotated[HTTPGetAction | None, about("Sends an HTTP GET to the container.")] = None
    initial_delay_seconds: Annotated[
        Int32 | None, about("Seconds between the container's start and the first check.")
    ] = None
    period_seconds: Annotated[Int32 | None, about("Seconds between checks. Defaults to 10.")] = None
    success_threshold: Annotated[
        Int32 | None, about("Consecutive successes after which the probe passes again. Defaults to 1.")
    ] = None
    tcp_socket: Annotated[TCPSocketAction | None, about("Opens a TCP connection to the container.")] = None
    termination_grace_period_seconds: Annotated[
        Int64 | None, about("Grace period in seconds after this probe fails. Defaults to the pod's.", zero_matters=True)
    ] = None
    timeout_seconds: Annotated[Int32 | None, about("Seconds after which a check times out. Defaults to 1.")] = None


class LifecycleHandler(ApiStruct, frozen=True, kw_only=True):
    """A LifecycleHandler is an action that runs after a container starts or before it stops."""

    exec: Annotated[ExecAction | None, about("Runs a command in the container.")] = None
    http_get: Annotated[HTTPGetAction | None, about("Sends an HTTP GET to the container.")] = None
    sleep: Annotated[SleepAction | None, about("Waits for a number of seconds.")] = None
    tcp_socket: Annotated[TCPSocketAction | None, about("Opens a TCP connection to the container.")] = None


class Lifecycle(ApiStruct, frozen=True, kw_only=True):
    """Lifecycle holds the hooks that run when a container starts and stops."""

    post_start: Annotated[LifecycleHandler | None, about("Runs right after the container starts.")] = None
    pre_stop: Annotated[
        LifecycleHandler | None, about("Runs before the container is stopped, within the grace period.")
    ] = None
    stop_signal: Annotated[str | None, about("Signal that stops the container.", zero_matters=True)] = None


class Capabilities(ApiStruct, frozen=True, kw_only=True):
    """Capabilities lists the Linux capabilities to add to the default set or to remove from it."""

    add: Annotated[tuple[str, ...], about("Capabilities to add.")] = ()
    drop: Annotated[tuple[str, ...], about("Capabilities to remove.")] = ()


class SELinuxOptions(ApiStruct, frozen=True, kw_only=True):
    """SELinuxOptions is the SELinux label of a container."""

    level: Annotated[str | None, about("SELinux level.")] = None
    role: Annotated[str | None, about("SELinux role.")] = None
    type: Annotated[str | None, about("SELinux type.")] = None
    user: Annotated[str | None, about("SELinux user.")] = None


class SeccompProfile(ApiStruct, frozen=True, kw_only=True):
    """SeccompProfile names the profile that limits which system calls a container may make."""

    type: Annotated[str, about("RuntimeDefault, Unconfined or Localhost.")] = always("")
    localhost_profile: Annotated[
        str | None, about("Profile file on the node, for type Localhost.", zero_matters=True)
    ] = None


class AppArmorProfile(ApiStruct, frozen=True, kw_only=True):
    """AppArmorProfile names the AppArmor profile that confines a container."""

    type: Annotated[str, about("RuntimeDefault, Unconfined or Localhost.")] = always("")
    localhost_profile: Annotated[str | None, about("Profile on the node, for type Localhost.")] = None


class SecurityContext(ApiStruct, frozen=True, kw_only=True):
    """SecurityContext sets the privileges of one container. Its fields take precedence over those of the pod."""

    allow_privilege_escalation: Annotated[
        bool | None, about("Whether a process may gain more privileges than its parent.", zero_matters=True)
    ] = None
    app_armor_profile: Annotated[AppArmorProfile | None, about("AppArmor profile.")] = None
    capabilities: Annotated[Capabilities | None, about("Linux capabilities.")] = None
    privileged: Annotated[
        bool | None, about("Whether the container has nearly all privileges of root on the node.", zero_matters=True)
    ] = None
    proc_mount: Annotated[str | None, about("How much of /proc is masked: Default or Unmasked.", zero_matters=True)] = (
        None
    )
    read_only_root_filesystem: Annotated[
        bool | None, about("Whether the container's root file system is read-only.", zero_matters=True)
    ] = None
    run_as_group: Annotated[Int64 | None, about("Group ID of the processes.", zero_matters=True)] = None
    run_as_non_root: Annotated[
        bool | None, about("Fail to start the container if it would run as root (UID 0).", zero_matters=True)
    ] = None
    run_as_user: Annotated[
        Int64 | None, about("User ID of the processes. Defaults to the image's user.", zero_matters=True)
    ] = None
    se_linux_options: Annotated[SELinuxOptions | None, about("SELinux label.")] = None
    seccomp_profile: Annotated[SeccompProfile | None, about("Seccomp profile that restricts system calls.")] = None
    windows_options: Annotated[dict[str, Any] | None, about("Settings for Windows containers.")] = None


class VolumeMount(ApiStruct, frozen=True, kw_only=True):
    """A VolumeMount mounts one of the pod's volumes into a container."""

    name: Annotated[str, about("Name of a volume of the pod.")] = always("")
    bind_mount_options: Annotated[tuple[str, ...], about("Additional mount options.", list_type="set")] = ()
    mount_path: Annotated[str, about("Path in the container at which the volume is mounted.")] = always("")
    mount_propagation: Annotated[str | None, about("How mounts propagate between host and container.")] = None
    read_only: Annotated[bool | None, about("Whether the mount is read-only.")] = None
    recursive_read_only: Annotated[str | None, about("Whether submounts are read-only as well.")] = None
    sub_path: Annotated[str | None, about("Path in the volume to mount, instead of its root.")] = None
    sub_path_expr: Annotated[str | None, about("Like subPath, but $(NAME) expands to an environment variable.")] = None


class VolumeDevice(ApiStruct, frozen=True, kw_only=True):
    """A VolumeDevice maps a raw block device into a container."""

    name: Annotated[str, about("Name of a volume of the pod.")] = always("")
    device_path: Annotated[str, about("Path of the device in the container.")] = always("")


class Container(ApiStruct, frozen=True, kw_only=True):
    """A Container is one container of a pod."""

    name: Annotated[str, about("Name of the container, unique in the pod.")] = always("")
    args: Annotated[tuple[str, ...], about("Arguments of the command. Replaces the image's CMD.")] = ()
    command: Annotated[tuple[str, ...], about("Command to run. Replaces the image's ENTRYPOINT.")] = ()
    env: Annotated[tuple[EnvVar, ...], about("Environment variables. They override envFrom.", merge_key="name")] = ()
    env_from: Annotated[tuple[EnvFromSource, ...], about("ConfigMaps and Secrets to read variables from.")] = ()
    image: Annotated[str | None, about("Image to run, such as registry.example/web:1.2.")] = None
    image_pull_policy: Annotated[
        str | None, about("When to pull the image: Always, IfNotPresent or Never. The default depends on the tag.")
    ] = None
    lifecycle: Annotated[Lifecycle | None, about("Hooks that run after start and before stop.")] = None
    liveness_probe: Annotated[Probe | None, about("Check that restarts the container when it fails.")] = None
    ports: Annotated[
        tuple[ContainerPort, ...],
        about(
            "Ports on which the container listens.", merge_key="containerPort", map_keys=("containerPort", "protocol")
        ),
    ] = ()
    readiness_probe: Annotated[
        Probe | None, about("While this check fails, the pod gets no traffic from Services.")
    ] = None
    resize_policy: Annotated[
        tuple[ContainerResizePolicy, ...], about("How the running container handles a change of resources.")
    ] = ()
    resources: Annotated[ResourceRequirements | None, about("Requests and limits, such as cpu and memory.")] = None
    restart_policy: Annotated[
        str | None, about("Always turns an init container into a sidecar that keeps running.", zero_matters=True)
    ] = None
    restart_policy_rules: Annotated[
        tuple[dict[str, Any], ...], about("Exceptions to restartPolicy, by exit code.")
    ] = ()
    security_context: Annotated[SecurityContext | None, about("Privileges and security restrictions.")] = None
    startup_probe: Annotated[Probe | None, about("Check that must pass before the other probes start.")] = None
    stdin: Annotated[bool | None, about("Whether standard input is kept open.")] = None
    stdin_once: Annotated[bool | None, about("Whether standard input closes when the first client detaches.")] = None
    termination_message_path: Annotated[
        str | None, about("File whose content becomes the container's termination message.")
    ] = None
    termination_message_policy: Annotated[str | None, about("File, or FallbackToLogsOnError.")] = None
    tty: Annotated[bool | None, about("Whether the container gets a terminal.")] = None
    volume_devices: Annotated[tuple[VolumeDevice, ...], about("Raw block devices.", merge_key="devicePath")] = ()
    volume_mounts: Annotated[
        tuple[VolumeMount, ...], about("Pod volumes to mount into the container.", merge_key="mountPath")
    ] = ()
    working_dir: Annotated[str | None, about("Working directory. Defaults to the image's.")] = None

    @property
    def is_sidecar(self) -> bool:
        """Return whether this init container is a sidecar. The field has no effect on main containers."""
        return self.restart_policy == "Always"


class EphemeralContainer(Container, frozen=True, kw_only=True):
    """An EphemeralContainer is added to a running pod for debugging. It is never restarted or waited for."""

    target_container_name: Annotated[
        str | None, about("Container whose processes this container can see. If unset, it sees only its own.")
    ] = None
