"""The ``nodes`` section of ClusterSettings: leases, eviction, reserved resources, log rotation and graceful shutdown.

Fields and defaults follow Kubernetes' KubeletConfiguration, so its documentation applies: "Node-pressure Eviction",
"Reserve Compute Resources", "Logging Architecture" and "Node Shutdowns". There are three differences: the reserve
scales with the host, pods stopped by a shutdown restart with the same UIDs, and hostPath volumes can be restricted to
certain directories. The two lease settings take the place of the controller manager's --node-monitor-grace-period.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated

from orchestr8 import limits
from orchestr8.api.fields import ApiStruct, Int32, about
from orchestr8.api.machinery import durations, quantity
from orchestr8.api.validation.field_errors import FieldErrors

DEFAULT_EVICTION_HARD = {
    "memory.available": "100Mi",
    "nodefs.available": "10%",
    "nodefs.inodesFree": "5%",
    "imagefs.available": "15%",
    "imagefs.inodesFree": "5%",
    "pid.available": "1000",
}
# Caps for the default thresholds, because a percentage of a large disk is far more than needs to stay free.
DEFAULT_THRESHOLD_CAP_BYTES = {"nodefs.available": 10 * 1024**3, "imagefs.available": 15 * 1024**3}
DEFAULT_DELETED_LOG_RETENTION = "168h"
DEFAULT_DELETED_LOG_BUDGET = "1Gi"
DEFAULT_LEASE = f"{limits.NODE_LEASE_SECONDS:g}s"
DEFAULT_BUSY_LEASE = "40s"  # the duration of a kubelet's Lease
SIGNALS = tuple(DEFAULT_EVICTION_HARD)
NO_PIDS_LIMIT = -1
RESERVABLE = ("cpu", "memory", "ephemeral-storage")


class ShutdownGracePeriodByPodPriority(ApiStruct, frozen=True, kw_only=True):
    """ShutdownGracePeriodByPodPriority sets the grace period for a range of pod priorities during host shutdown."""

    priority: Annotated[
        Int32, about("Lowest priority of the range, which ends at the next entry.", zero_matters=True)
    ] = 0
    shutdown_grace_period_seconds: Annotated[
        int, about("Grace period of these pods in seconds.", zero_matters=True)
    ] = 0


class NodeSettings(ApiStruct, frozen=True, kw_only=True):
    """NodeSettings sets the thresholds, reserves and limits of every node. Unset fields use the documented defaults."""

    eviction_hard: Annotated[
        dict[str, str],
        about(
            "Amount or percentage, by signal, below which pods are evicted immediately. Omitted signals keep their "
            "defaults: memory.available 100Mi, nodefs.available 10% (at most 10Gi), imagefs.available 15% (at most "
            "15Gi), inodesFree 5%, pid.available 1000. An amount of 0 disables a signal."
        ),
    ] = {}
    eviction_soft: Annotated[
        dict[str, str], about("Amount, by signal, below which pods are evicted after a grace period.")
    ] = {}
    eviction_soft_grace_period: Annotated[
        dict[str, str], about("How long a soft threshold must be crossed before eviction, by signal, such as 1m30s.")
    ] = {}
    eviction_minimum_reclaim: Annotated[
        dict[str, str], about("Amount above the threshold that must be free before eviction stops, by signal.")
    ] = {}
    eviction_max_pod_grace_period: Annotated[
        int | None, about("Maximum grace period in seconds for a soft eviction. Defaults to 30.", zero_matters=True)
    ] = None
    eviction_pressure_transition_period: Annotated[
        str | None, about("How long a pressure condition outlasts the pressure. Defaults to 5m, or 30s for disks.")
    ] = None
    system_reserved: Annotated[
        dict[str, str],
        about(
            "Amount of cpu, memory and ephemeral-storage reserved for the system. The defaults scale with the host: "
            "5% of memory (128Mi to 2Gi), 100m of CPU plus 10m per additional core, and 5% of storage (at most "
            "10Gi)."
        ),
    ] = {}
    pod_pids_limit: Annotated[
        int | None,
        about("Maximum number of processes per container. Defaults to -1 (no limit), or 4096 if hardened."),
    ] = None
    container_log_max_size: Annotated[
        str | None, about("Size at which a container's log file is rotated. Defaults to 10Mi.")
    ] = None
    container_log_max_files: Annotated[
        Int32 | None,
        about("Log files kept per container, with the current one. Defaults to one per GiB of disk, from 2 to 10."),
    ] = None
    deleted_pod_log_retention: Annotated[
        str | None, about("How long a node keeps the logs of deleted pods. Defaults to 168h (seven days); 0s is off.")
    ] = None
    deleted_pod_log_budget: Annotated[
        str | None,
        about("Disk space on each node for the compressed logs of deleted pods. Defaults to 2%, at most 1Gi."),
    ] = None
    shutdown_grace_period: Annotated[
        str | None, about("Maximum time that a host shutdown waits for pods. Defaults to 30s; 0s does not wait.")
    ] = None
    shutdown_grace_period_critical_pods: Annotated[
        str | None, about("Part of the shutdown period reserved for critical pods, which stop last. Defaults to 10s.")
    ] = None
    shutdown_grace_period_by_pod_priority: Annotated[
        tuple[ShutdownGracePeriodByPodPriority, ...],
        about("Grace periods by pod priority, lowest stopped first. Replaces the other two shutdown settings."),
    ] = ()
    lease_duration: Annotated[
        str | None,
        about("How long a node stays Ready without a heartbeat if its host is unreachable: 5s (the default) to 5m."),
    ] = None
    busy_lease_duration: Annotated[
        str | None,
        about(
            "How long a node stays Ready without a heartbeat while its host responds to probes, as an overloaded host "
            "does: 5s to 5m. Defaults to 40s. A longer leaseDuration takes precedence."
        ),
    ] = None
    volume_rebuild_delay: Annotated[
        str | None,
        about("How long a replicated volume waits for a lost copy before another node builds one. Defaults to 10m."),
    ] = None
    volume_trash_retention: Annotated[
        str | None, about("How long a node keeps deleted and replaced volume data. Defaults to 168h (seven days).")
    ] = None
    host_path_prefixes: Annotated[
        tuple[str, ...],
        about(
            "Directories that hostPath volumes are restricted to for all users, such as /srv/shared. If empty (the "
            "default), only the namespace's pod security level applies."
        ),
    ] = ()


_LOG_BYTES_MIN = 4096  # per file; conmon writes entries of up to 8 KiB at once
_LEASE_SECONDS_MAX = 300


def lease_seconds(nodes: NodeSettings) -> float:
    return durations.parse_seconds(nodes.lease_duration or DEFAULT_LEASE)


def busy_lease_seconds(nodes: NodeSettings) -> float:
    return max(lease_seconds(nodes), durations.parse_seconds(nodes.busy_lease_duration or DEFAULT_BUSY_LEASE))


def check_node_settings(errors: FieldErrors, nodes: NodeSettings, path: str) -> None:
    for field, amounts in (
        ("evictionHard", nodes.eviction_hard),
        ("evictionSoft", nodes.eviction_soft),
        ("evictionMinimumReclaim", nodes.eviction_minimum_reclaim),
    ):
        _check_signals(errors, f"{path}.{field}", amounts)
        for signal, text in amounts.items():
            _check_amount(errors, f"{path}.{field}[{signal}]", text)
    _check_signals(errors, f"{path}.evictionSoftGracePeriod", nodes.eviction_soft_grace_period)
    for signal, text in nodes.eviction_soft_grace_period.items():
        _check_duration(errors, f"{path}.evictionSoftGracePeriod[{signal}]", text)
    for signal in nodes.eviction_soft:
        if signal not in nodes.eviction_soft_grace_period:
            errors.required(
                f"{path}.evictionSoftGracePeriod[{signal}]", "a soft threshold needs a grace period, such as 1m30s"
            )
    for name, text in nodes.system_reserved.items():
        if name not in RESERVABLE:
            errors.not_supported(f"{path}.systemReserved", name, RESERVABLE)
        elif not quantity.is_valid(text) or quantity.parse(text) < 0:
            errors.invalid(f"{path}.systemReserved[{name}]", text, "must be a quantity such as 500m or 1Gi")
    for field, value in (
        ("evictionPressureTransitionPeriod", nodes.eviction_pressure_transition_period),
        ("deletedPodLogRetention", nodes.deleted_pod_log_retention),
        ("volumeRebuildDelay", nodes.volume_rebuild_delay),
        ("volumeTrashRetention", nodes.volume_trash_retention),
        ("shutdownGracePeriod", nodes.shutdown_grace_period),
        ("shutdownGracePeriodCriticalPods", nodes.shutdown_grace_period_critical_pods),
    ):
        if value is not None:
            _check_duration(errors, f"{path}.{field}", value)
    _check_lease(errors, f"{path}.leaseDuration", nodes.lease_duration)
    _check_lease(errors, f"{path}.busyLeaseDuration", nodes.busy_lease_duration)
    errors.at_least(f"{path}.evictionMaxPodGracePeriod", nodes.eviction_max_pod_grace_period, 0)
    if nodes.pod_pids_limit != NO_PIDS_LIMIT:
        errors.at_least(f"{path}.podPidsLimit", nodes.pod_pids_limit, 16)
    errors.at_least(f"{path}.containerLogMaxFiles", nodes.container_log_max_files, 2)
    _check_log_size(errors, f"{path}.containerLogMaxSize", nodes.container_log_max_size)
    _check_log_size(errors, f"{path}.deletedPodLogBudget", nodes.deleted_pod_log_budget)
    _check_shutdown(errors, nodes, path)
    for index, prefix in enumerate(nodes.host_path_prefixes):
        if not prefix.startswith("/") or ".." in prefix.split("/"):
            errors.invalid(
                f"{path}.hostPathPrefixes[{index}]",
                prefix,
                "must be an absolute path without '..', such as /srv/shared",
            )


def _check_shutdown(errors: FieldErrors, nodes: NodeSettings, path: str) -> None:
    classes = nodes.shutdown_grace_period_by_pod_priority
    if classes and (nodes.shutdown_grace_period or nodes.shutdown_grace_period_critical_pods):
        errors.forbidden(
            f"{path}.shutdownGracePeriodByPodPriority", "set either this field or shutdownGracePeriod, not both"
        )
    for index, each in enumerate(classes):
        field = f"{path}.shutdownGracePeriodByPodPriority[{index}]"
        errors.at_least(f"{field}.shutdownGracePeriodSeconds", each.shutdown_grace_period_seconds, 0)
        if any(other.priority == each.priority for other in classes[:index]):
            errors.duplicate(f"{field}.priority", each.priority)


def _check_signals(errors: FieldErrors, path: str, amounts: Mapping[str, str]) -> None:
    for signal in amounts:
        if signal not in SIGNALS:
            errors.not_supported(path, signal, SIGNALS)


def _check_amount(errors: FieldErrors, path: str, text: str) -> None:
    number = text.removesuffix("%")
    if not quantity.is_valid(number) or quantity.parse(number) < 0 or (number != text and quantity.parse(number) > 100):
        errors.invalid(path, text, "must be a quantity such as 200Mi, or a percentage such as 10%")


def _check_duration(errors: FieldErrors, path: str, text: str) -> None:
    try:
        durations.parse_seconds(text)
    except ValueError as error:
        errors.invalid(path, text, str(error))


def _check_lease(errors: FieldErrors, path: str, text: str | None) -> None:
    try:
        if text is not None and not limits.NODE_LEASE_SECONDS <= durations.parse_seconds(text) <= _LEASE_SECONDS_MAX:
            errors.invalid(path, text, f"must be between {DEFAULT_LEASE} and {_LEASE_SECONDS_MAX // 60}m")
    except ValueError as error:
        errors.invalid(path, text, str(error))


def _check_log_size(errors: FieldErrors, path: str, text: str | None) -> None:
    if text is not None and (not quantity.is_valid(text) or quantity.memory_bytes(text) < _LOG_BYTES_MIN):
        errors.invalid(path, text, f"must be a quantity of at least {_LOG_BYTES_MIN} bytes, such as 10Mi")
