"""Define a container: image, command, environment, ports, resources, probes, hooks, mounts and security.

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

    container_name: Annotated[str | None, about("Container whose resource is meant; the same one unless set.")] = None
    divisor: Annotated[Quantity | None, about("Unit of the result; 1 unless set.")] = None
    resource: Annotated[str, about("Which one, such as limits.cpu.")] = always("")


class ConfigMapKeySelector(ApiStruct, frozen=True, kw_only=True):
    """A ConfigMapKeySelector names one entry of a ConfigMap."""

    ATOMIC: ClassVar[bool] = True

    key: Annotated[str, about("Key of the entry.")] = always("")
    name: Annotated[str | None, about("Name of the ConfigMap.")] = None
    optional: Annotated[bool | None, about("Whether it may be missing.", zero_matters=True)] = None


class SecretKeySelector(ApiStruct, frozen=True, kw_only=True):
    """A SecretKeySelector names one entry of a Secret."""

    ATOMIC: ClassVar[bool] = True

    key: Annotated[str, about("Key of the entry.")] = always("")
    name: Annotated[str | None, about("Name of the Secret.")] = None
    optional: Annotated[bool | None, about("Whether it may be missing.", zero_matters=True)] = None


class FileKeySelector(ApiStruct, frozen=True, kw_only=True):
    """A FileKeySelector names one variable in a file of a volume."""

    ATOMIC: ClassVar[bool] = True

    key: Annotated[str, about("Name of the variable in the file.")] = always("")
    optional: Annotated[bool | None, about("Whether it may be missing.", zero_matters=True)] = None
    path: Annotated[str, about("Path of the file in the volume.")] = always("")
    volume_name: Annotated[str, about("Name of the volume.")] = always("")


class EnvVarSource(ApiStruct, frozen=True, kw_only=True):
    """EnvVarSource says where the value of an environment variable comes from."""

    config_map_key_ref: Annotated[ConfigMapKeySelector | None, about("An entry of a ConfigMap.")] = None
    field_ref: Annotated[ObjectFieldSelector | None, about("A field of the pod.")] = None
    file_key_ref: Annotated[FileKeySelector | None, about("A variable in a file.")] = None
    resource_field_ref: Annotated[ResourceFieldSelector | None, about("A resource of a container.")] = None
    secret_key_ref: Annotated[SecretKeySelector | None, about("An entry of a Secret.")] = None


class EnvVar(ApiStruct, frozen=True, kw_only=True):
    """An EnvVar is an environment variable of a container."""

    name: Annotated[str, about("Name of the variable.")] = always("")
    value: Annotated[str | None, about("Value; $(NAME) stands for another variable.")] = None
    value_from: Annotated[EnvVarSource | None, about("Where the value comes from, instead of value.")] = None


class ConfigMapEnvSource(ApiStruct, frozen=True, kw_only=True):
    """A ConfigMapEnvSource turns all entries of a ConfigMap into environment variables."""

    name: Annotated[str | None, about("Name of the ConfigMap.")] = None
    optional: Annotated[bool | None, about("Whether it may be missing.", zero_matters=True)] = None


class SecretEnvSource(ApiStruct, frozen=True, kw_only=True):
    """A SecretEnvSource turns all entries of a Secret into environment variables."""

    name: Annotated[str | None, about("Name of the Secret.")] = None
    optional: Annotated[bool | None, about("Whether it may be missing.", zero_matters=True)] = None


class EnvFromSource(ApiStruct, frozen=True, kw_only=True):
    """An EnvFromSource is a source of many environment variables: a ConfigMap or a Secret."""

    config_map_ref: Annotated[ConfigMapEnvSource | None, about("A ConfigMap.")] = None
    prefix: Annotated[str | None, about("Text put before every name.")] = None
    secret_ref: Annotated[SecretEnvSource | None, about("A Secret.")] = None


class ContainerPort(ApiStruct, frozen=True, kw_only=True):
    """A ContainerPort is a port on which a container listens."""

    container_port: Annotated[Int32, about("Port number inside the pod.")] = always(0)
    host_ip: Annotated[str | None, about("Address of the node to take the port on.")] = None
    host_port: Annotated[Int32 | None, about("Port of the node that leads to this one.")] = None
    name: Annotated[str | None, about("Name by which Services and probes may refer to the port.")] = None
    protocol: Annotated[str | None, about("TCP, UDP or SCTP.", default="TCP")] = None


class ContainerResourceClaim(ApiStruct, frozen=True, kw_only=True):
    """A ContainerResourceClaim names a device claim of the pod that a container uses."""

    name: Annotated[str, about("Name of the claim in the pod.")] = always("")
    request: Annotated[str | None, about("Which request of the claim.")] = None


ResourceClaim = ContainerResourceClaim  # its name in version 0.1.0, which programs import


class ResourceRequirements(ApiStruct, frozen=True, kw_only=True):
    """ResourceRequirements sets how much of each resource is reserved and how much may be used."""

    claims: Annotated[
        tuple[ContainerResourceClaim, ...], about("Device claims that the container uses.", map_keys=("name",))
    ] = ()
    limits: Annotated[dict[str, Quantity], about("The most that may be used of each resource.")] = {}
    requests: Annotated[dict[str, Quantity], about("What is set aside of each resource.")] = {}


class ContainerResizePolicy(ApiStruct, frozen=True, kw_only=True):
    """A ContainerResizePolicy says whether a container has to restart when one of its resources changes."""

    resource_name: Annotated[str, about("Name of the resource.")] = always("")
    restart_policy: Annotated[str, about("NotRequired or RestartContainer.")] = always("")


class ExecAction(ApiStruct, frozen=True, kw_only=True):
    """An ExecAction runs a command in the container. Exit code 0 is success."""

    command: Annotated[tuple[str, ...], about("Command and arguments; it is not run by a shell.")] = ()


class HTTPHeader(ApiStruct, frozen=True, kw_only=True):
    """An HTTPHeader is a header of the request that a probe or hook sends."""

    name: Annotated[str, about("Name of the header.")] = always("")
    value: Annotated[str, about("Value of the header.")] = always("")


class HTTPGetAction(ApiStruct, frozen=True, kw_only=True):
    """An HTTPGetAction sends an HTTP GET request. Any status from 200 to 399 is success."""

    host: Annotated[str | None, about("Host to connect to; the pod itself unless set.")] = None
    http_headers: Annotated[tuple[HTTPHeader, ...], about("Headers of the request.")] = ()
    path: Annotated[str | None, about("Path.")] = None
    port: Annotated[IntOrString, about("Port number, or for a probe also the name of a container's port.")] = always(0)
    protocol: Annotated[str | None, about("Version of HTTP to speak.")] = None
    scheme: Annotated[str | None, about("HTTP or HTTPS.")] = None


class TCPSocketAction(ApiStruct, frozen=True, kw_only=True):
    """A TCPSocketAction opens a TCP connection. It succeeds when the connection opens."""

    host: Annotated[str | None, about("Host to connect to; the pod itself unless set.")] = None
    port: Annotated[IntOrString, about("Port number, or for a probe also the name of a container's port.")] = always(0)


class GRPCAction(ApiStruct, frozen=True, kw_only=True):
    """A GRPCAction asks the gRPC health service of a container."""

    mode: Annotated[str | None, about("How the connection is made.", zero_matters=True)] = None
    port: Annotated[Int32, about("Port number.")] = always(0)
    service: Annotated[str | None, about("Name of the service to ask for.", zero_matters=True)] = None


class SleepAction(ApiStruct, frozen=True, kw_only=True):
    """A SleepAction waits for some seconds."""

    seconds: Annotated[Int64, about("How many seconds.")] = always(0)


class Probe(ApiStruct, frozen=True, kw_only=True):
    """A Probe is a check of a container that is repeated as long as the container runs."""

    exec: Annotated[ExecAction | None, about("Runs a command in the container.")] = None
    failure_threshold: Annotated[
        Int32 | None, about("After how many failures in a row the check has failed; 3 unless set.")
    ] = None
    grpc: Annotated[GRPCAction | None, about("Asks the gRPC health service.")] = None
    http_get: Annotated[HTTPGetAction | None, about("Sends an HTTP GET to the container.")] = None
    initial_delay_seconds: Annotated[Int32 | None, about("Seconds after the start until the first check.")] = None
    period_seconds: Annotated[Int32 | None, about("Seconds from check to check; 10 unless set.")] = None
    success_threshold: Annotated[
        Int32 | None, about("After how many successes in a row the check has passed again; 1 unless set.")
    ] = None
    tcp_socket: Annotated[TCPSocketAction | None, about("Opens a TCP connection to the container.")] = None
    termination_grace_period_seconds: Annotated[
        Int64 | None, about("Seconds to end after this check has failed; the pod's unless set.", zero_matters=True)
    ] = None
    timeout_seconds: Annotated[Int32 | None, about("Seconds after which a check counts as failed; 1 unless set.")] = (
        None
    )


class LifecycleHandler(ApiStruct, frozen=True, kw_only=True):
    """A LifecycleHandler is what to do when a container has started or is about to stop."""

    exec: Annotated[ExecAction | None, about("Runs a command in the container.")] = None
    http_get: Annotated[HTTPGetAction | None, about("Sends an HTTP GET to the container.")] = None
    sleep: Annotated[SleepAction | None, about("Waits.")] = None
    tcp_socket: Annotated[TCPSocketAction | None, about("Opens a TCP connection to the container.")] = None


class Lifecycle(ApiStruct, frozen=True, kw_only=True):
    """Lifecycle holds the hooks that run when a container starts and stops."""

    post_start: Annotated[LifecycleHandler | None, about("Right after the container has started.")] = None
    pre_stop: Annotated[
        LifecycleHandler | None, about("Before the container is stopped; counts against the grace period.")
    ] = None
    stop_signal: Annotated[str | None, about("Signal that stops the container.", zero_matters=True)] = None


class Capabilities(ApiStruct, frozen=True, kw_only=True):
    """Capabilities lists the Linux capabilities to add to the default set or to remove from it."""

    add: Annotated[tuple[str, ...], about("Capabilities to add.")] = ()
    drop: Annotated[tuple[str, ...], about("Capabilities to take away.")] = ()


class SELinuxOptions(ApiStruct, frozen=True, kw_only=True):
    """SELinuxOptions is the SELinux label of a container."""

    level: Annotated[str | None, about("SELinux level.")] = None
    role: Annotated[str | None, about("SELinux role.")] = None
    type: Annotated[str | None, about("SELinux type.")] = None
    user: Annotated[str | None, about("SELinux user.")] = None


class SeccompProfile(ApiStruct, frozen=True, kw_only=True):
    """SeccompProfile names the profile that limits which system calls a container may make."""

    type: Annotated[str, about("RuntimeDefault, Unconfined or Localhost.")] = always("")
    localhost_profile: Annotated[str | None, about("File on the node, for type Localhost.", zero_matters=True)] = None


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
        bool | None, about("Whether the container may do nearly all that the node's root may.", zero_matters=True)
    ] = None
    proc_mount: Annotated[str | None, about("How much of /proc is masked: Default or Unmasked.", zero_matters=True)] = (
        None
    )
    read_only_root_filesystem: Annotated[
        bool | None, about("Whether the container's own file system cannot be written to.", zero_matters=True)
    ] = None
    run_as_group: Annotated[Int64 | None, about("Numeric group of the processes.", zero_matters=True)] = None
    run_as_non_root: Annotated[bool | None, about("Refuse to run as user 0.", zero_matters=True)] = None
    run_as_user: Annotated[
        Int64 | None, about("Numeric user of the processes; the image's unless set.", zero_matters=True)
    ] = None
    se_linux_options: Annotated[SELinuxOptions | None, about("SELinux label.")] = None
    seccomp_profile: Annotated[SeccompProfile | None, about("Allowed system calls.")] = None
    windows_options: Annotated[dict[str, Any] | None, about("Settings for Windows containers.")] = None


class VolumeMount(ApiStruct, frozen=True, kw_only=True):
    """A VolumeMount makes a volume of the pod appear in a container."""

    name: Annotated[str, about("Name of a volume of the pod.")] = always("")
    bind_mount_options: Annotated[tuple[str, ...], about("Further options of the mount.", list_type="set")] = ()
    mount_path: Annotated[str, about("Where the volume appears in the container.")] = always("")
    mount_propagation: Annotated[str | None, about("Whether later mounts are passed on.")] = None
    read_only: Annotated[bool | None, about("Whether writing is impossible.")] = None
    recursive_read_only: Annotated[str | None, about("Whether read-only covers mounts below as well.")] = None
    sub_path: Annotated[str | None, about("Path in the volume to mount, instead of its root.")] = None
    sub_path_expr: Annotated[str | None, about("Like subPath, with $(NAME) for environment variables.")] = None


class VolumeDevice(ApiStruct, frozen=True, kw_only=True):
    """A VolumeDevice makes a raw block device appear in a container."""

    name: Annotated[str, about("Name of a volume of the pod.")] = always("")
    device_path: Annotated[str, about("Where the device appears in the container.")] = always("")


class Container(ApiStruct, frozen=True, kw_only=True):
    """A Container is one container of a pod."""

    name: Annotated[str, about("Name of the container, unique in the pod.")] = always("")
    args: Annotated[tuple[str, ...], about("Arguments of the command; replaces those of the image.")] = ()
    command: Annotated[tuple[str, ...], about("Replaces the entry point of the image.")] = ()
    env: Annotated[tuple[EnvVar, ...], about("Environment variables; they win over envFrom.", merge_key="name")] = ()
    env_from: Annotated[tuple[EnvFromSource, ...], about("Sources of many environment variables.")] = ()
    image: Annotated[str | None, about("Image to run, such as registry.example/web:1.2.")] = None
    image_pull_policy: Annotated[
        str | None, about("When the image is pulled: Always, IfNotPresent or Never; by its tag unless set.")
    ] = None
    lifecycle: Annotated[Lifecycle | None, about("Hooks around start and stop.")] = None
    liveness_probe: Annotated[Probe | None, about("When this check fails, the container is started again.")] = None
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
        tuple[ContainerResizePolicy, ...], about("What a change of resources does to the running container.")
    ] = ()
    resources: Annotated[ResourceRequirements | None, about("Requests and limits, such as cpu and memory.")] = None
    restart_policy: Annotated[
        str | None, about("Always makes an init container a sidecar that keeps running.", zero_matters=True)
    ] = None
    restart_policy_rules: Annotated[
        tuple[dict[str, Any], ...], about("Exceptions from restartPolicy by exit code.")
    ] = ()
    security_context: Annotated[SecurityContext | None, about("Privileges and confinement.")] = None
    startup_probe: Annotated[Probe | None, about("Until this check has passed, the other checks wait.")] = None
    stdin: Annotated[bool | None, about("Whether standard input is kept open.")] = None
    stdin_once: Annotated[bool | None, about("Whether standard input closes after the first client.")] = None
    termination_message_path: Annotated[
        str | None, about("File whose content becomes the message when the container ends.")
    ] = None
    termination_message_policy: Annotated[str | None, about("File, or FallbackToLogsOnError.")] = None
    tty: Annotated[bool | None, about("Whether the container gets a terminal.")] = None
    volume_devices: Annotated[tuple[VolumeDevice, ...], about("Raw block devices.", merge_key="devicePath")] = ()
    volume_mounts: Annotated[
        tuple[VolumeMount, ...], about("Volumes of the pod that the container sees.", merge_key="mountPath")
    ] = ()
    working_dir: Annotated[str | None, about("Working folder; the image's unless set.")] = None

    @property
    def is_sidecar(self) -> bool:
        """Return whether this init container runs on beside the main ones, which have no restartPolicy that counts."""
        return self.restart_policy == "Always"


class EphemeralContainer(Container, frozen=True, kw_only=True):
    """An EphemeralContainer is added to a running pod for debugging. It is never restarted, and nothing waits for
    it."""

    target_container_name: Annotated[
        str | None, about("Container of the pod whose processes this one sees; its own only unless set.")
    ] = None
