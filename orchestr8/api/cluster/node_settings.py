"""Define the section ``nodes`` of ClusterSettings: how a node keeps itself healthy.

Fields and defaults are those of Kubernetes' KubeletConfiguration, so that its documentation holds: "Node-pressure
Eviction", "Reserve Compute Resources", "Logging Architecture", "Node Shutdowns". What differs: the reserve grows with
the host, pods that a shutdown stopped come back with the same uids, and hostPath volumes can be kept to some folders.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated

from orchestr8.api import durations, quantity
from orchestr8.api.field_errors import FieldErrors
from orchestr8.api.fields import ApiStruct, Int32, about

DEFAULT_EVICTION_HARD = {
    "memory.available": "100Mi",
    "nodefs.available": "10%",
    "nodefs.inodesFree": "5%",
    "imagefs.available": "15%",
    "imagefs.inodesFree": "5%",
    "pid.available": "1000",
}
# A percentage of a large disk is more than anybody needs to keep free: the defaults ask for no more than this.
DEFAULT_AT_MOST_BYTES = {"nodefs.available": 10 * 1024**3, "imagefs.available": 15 * 1024**3}
SIGNALS = tuple(DEFAULT_EVICTION_HARD)
NO_PIDS_LIMIT = -1
RESERVABLE = ("cpu", "memory", "ephemeral-storage")


class ShutdownGracePeriodByPodPriority(ApiStruct, frozen=True, kw_only=True):
    """ShutdownGracePeriodByPodPriority sets how long pods of some priorities have when their host shuts down."""

    priority: Annotated[Int32, about("Pods of this priority and above, up to the next entry.", zero_matters=True)] = 0
    shutdown_grace_period_seconds: Annotated[int, about("Seconds that they have.", zero_matters=True)] = 0


class NodeSettings(ApiStruct, frozen=True, kw_only=True):
    """NodeSettings sets thresholds, reserves and limits of every node. An unset field has the default that it names."""

    eviction_hard: Annotated[
        dict[str, str],
        about(
            "Signal to the amount (or percentage) below which pods are ended at once; only what is named here differs "
            "from memory.available 100Mi, nodefs.available 10% (at most 10Gi), imagefs.available 15% (at most 15Gi), "
            "inodesFree 5%, pid.available 1000. An amount of 0 switches a signal off."
        ),
    ] = {}
    eviction_soft: Annotated[
        dict[str, str], about("Signal to the amount below which pods are ended after a grace period.")
    ] = {}
    eviction_soft_grace_period: Annotated[
        dict[str, str], about("Signal to how long its soft threshold must have been met, such as 1m30s.")
    ] = {}
    eviction_minimum_reclaim: Annotated[
        dict[str, str], about("Signal to how much above its threshold must be free before it counts as mended.")
    ] = {}
    eviction_max_pod_grace_period: Annotated[
        int | None, about("Seconds that a pod ended by a soft threshold has at most; default 30.", zero_matters=True)
    ] = None
    eviction_pressure_transition_period: Annotated[
        str | None, about("How long a pressure condition stays after the pressure; default 5m, of a disk 30s.")
    ] = None
    system_reserved: Annotated[
        dict[str, str],
        about(
            "Amount of cpu, memory, ephemeral-storage kept from pods; default by size: a twentieth of the memory "
            "(128Mi to 2Gi), 100m of CPU and 10m for each further core, a twentieth of the storage (at most 10Gi)."
        ),
    ] = {}
    pod_pids_limit: Annotated[
        int | None,
        about("Processes that a container may have at most; default -1 (no limit), hardened 4096."),
    ] = None
    container_log_max_size: Annotated[
        str | None, about("Size at which a container's log file is put aside; default 10Mi.")
    ] = None
    container_log_max_files: Annotated[
        Int32 | None, about("Log files kept per container, the one in use included; default 10.")
    ] = None
    shutdown_grace_period: Annotated[
        str | None, about("How long a host that shuts down waits for its pods at most; default 30s; 0s: not at all.")
    ] = None
    shutdown_grace_period_critical_pods: Annotated[
        str | None, about("The part of it that is kept for critical pods, which are stopped last; default 10s.")
    ] = None
    shutdown_grace_period_by_pod_priority: Annotated[
        tuple[ShutdownGracePeriodByPodPriority, ...],
        about("In place of the two above: classes of priorities, stopped one after the other, the lowest first."),
    ] = ()
    host_path_prefixes: Annotated[
        tuple[str, ...],
        about(
            "Folders of the nodes that hostPath volumes of pods may be in, for everybody, such as /srv/shared; "
            "default: none is named, and the namespace's level of pod security alone decides."
        ),
    ] = ()


_LOG_BYTES_MIN = 4096  # of one file; conmon writes an entry of up to 8 KiB at once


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
            errors.invalid(f"{path}.systemReserved[{name}]", text, "must be an amount such as 500m or 1Gi")
    for field, value in (
        ("evictionPressureTransitionPeriod", nodes.eviction_pressure_transition_period),
        ("shutdownGracePeriod", nodes.shutdown_grace_period),
        ("shutdownGracePeriodCriticalPods", nodes.shutdown_grace_period_critical_pods),
    ):
        if value is not None:
            _check_duration(errors, f"{path}.{field}", value)
    errors.at_least(f"{path}.evictionMaxPodGracePeriod", nodes.eviction_max_pod_grace_period, 0)
    if nodes.pod_pids_limit != NO_PIDS_LIMIT:
        errors.at_least(f"{path}.podPidsLimit", nodes.pod_pids_limit, 16)
    errors.at_least(f"{path}.containerLogMaxFiles", nodes.container_log_max_files, 2)
    _check_log_size(errors, f"{path}.containerLogMaxSize", nodes.container_log_max_size)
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
        errors.forbidden(f"{path}.shutdownGracePeriodByPodPriority", "set either it or shutdownGracePeriod, not both")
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
        errors.invalid(path, text, "must be an amount such as 200Mi, or a percentage such as 10%")


def _check_duration(errors: FieldErrors, path: str, text: str) -> None:
    try:
        durations.parse_seconds(text)
    except ValueError as error:
        errors.invalid(path, text, str(error))


def _check_log_size(errors: FieldErrors, path: str, text: str | None) -> None:
    if text is not None and (not quantity.is_valid(text) or quantity.memory_bytes(text) < _LOG_BYTES_MIN):
        errors.invalid(path, text, f"must be an amount of at least {_LOG_BYTES_MIN} bytes, such as 10Mi")
