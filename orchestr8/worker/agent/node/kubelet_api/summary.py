"""Builds /stats/summary, which the Datadog, OpenTelemetry and Elastic agents and dashboards read. Pure.

Source: Kubernetes, the kubelet's stats API v1alpha1 (k8s.io/kubelet).
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping, Sequence
from typing import Any

from orchestr8.worker.agent.host.accounting import Interface
from orchestr8.worker.agent.host.base import FileSystem
from orchestr8.worker.agent.node.kubelet_api.snapshot import (
    ClaimSnapshot,
    ContainerSnapshot,
    NodeSnapshot,
    PodSnapshot,
    StorageSnapshot,
)
from orchestr8.worker.runtime.base import ContainerStorage

_Json = dict[str, Any]


def cpu_and_memory(node: NodeSnapshot) -> _Json:
    """Return the summary for ``only_cpu_and_memory``."""
    host, at = node.host, _time(node.at)
    return {
        "node": {
            "nodeName": node.name,
            "startTime": _time(dt.datetime.fromtimestamp(node.process.booted_at_seconds, dt.UTC)),
            "cpu": _cpu(at, host.cpu_nanoseconds, [node.cpu_nanocores]),
            "memory": {
                "time": at,
                "availableBytes": host.memory_available_bytes,
                "usageBytes": host.memory_used_bytes,
                "workingSetBytes": host.memory_used_bytes,
            },
        },
        "pods": [_pod(pod, node.at) for pod in node.pods],
    }


def full_summary(node: NodeSnapshot, storage: StorageSnapshot, claims: Mapping[str, Sequence[ClaimSnapshot]]) -> _Json:
    """Return the full summary, including disks, networks and processes."""
    summary, host, at = cpu_and_memory(node), node.host, _time(node.at)
    disk, images = _file_system(at, host.node), _file_system(at, host.images)
    summary["node"] |= {
        "fs": disk,
        "runtime": {"imageFs": images, "containerFs": images},
        "rlimit": {"time": at, "maxpid": host.pids, "curproc": host.pids - host.pids_available},
    }
    for pod, entry in zip(node.pods, summary["pods"], strict=True):
        uid = pod.pod.metadata.uid
        volumes = storage.volumes.get(uid, {})
        written = [storage.containers.get(each.state.id, ContainerStorage()) for each in pod.containers]
        for container, used in zip(entry["containers"], written, strict=True):
            container["rootfs"] = images | {"usedBytes": used.writable_bytes}
            container["logs"] = images | {"usedBytes": used.log_bytes}
        entry["volume"] = [disk | {"name": name, "usedBytes": size} for name, size in volumes.items()] + [
            _file_system(at, each.file_system)
            | {"name": each.volume, "pvcRef": {"name": each.claim, "namespace": pod.pod.metadata.namespace}}
            for each in claims.get(uid, ())
        ]
        used_bytes = sum(volumes.values()) + sum(each.writable_bytes + each.log_bytes for each in written)
        entry["ephemeral-storage"] = disk | {"usedBytes": used_bytes}
        entry["process_stats"] = {"process_count": sum(each.stats.processes for each in pod.containers)}
        links = [_interface(each) for each in pod.interfaces]
        entry["network"] = {"time": at, **next((each for each in links if each["name"] == "eth0"), {"name": ""})}
        entry["network"]["interfaces"] = links
    return summary


def _pod(pod: PodSnapshot, at: dt.datetime) -> _Json:
    meta = pod.pod.metadata
    return {
        "podRef": {"name": meta.name, "namespace": meta.namespace, "uid": meta.uid},
        "startTime": _time(pod.started_at),
        "containers": [
            {"name": each.state.name, "startTime": _time(each.state.started_at or at), **_usage([each], _time(at))}
            for each in pod.containers
        ],
        **_usage(pod.containers, _time(at)),
    }


def _usage(containers: Sequence[ContainerSnapshot], at: str) -> _Json:
    """Return the combined ``cpu`` and ``memory`` stats of the containers."""
    working_set_bytes = sum(each.stats.memory_bytes for each in containers)
    memory = {
        "time": at,
        "usageBytes": sum(each.counts.memory_usage_bytes for each in containers),
        "workingSetBytes": working_set_bytes,
        "rssBytes": sum(each.counts.rss_bytes for each in containers),
        "pageFaults": sum(each.counts.page_faults for each in containers),
        "majorPageFaults": sum(each.counts.major_page_faults for each in containers),
    }
    limits = [each.memory_limit_bytes for each in containers]
    if limits and all(limits):
        memory["availableBytes"] = max(sum(limits) - working_set_bytes, 0)
    nanoseconds = sum(each.stats.cpu_nanoseconds for each in containers)
    return {"cpu": _cpu(at, nanoseconds, [each.cpu_nanocores for each in containers]), "memory": memory}


def _cpu(at: str, nanoseconds: int, rates: Sequence[int | None]) -> _Json:
    known = [rate for rate in rates if rate is not None]
    return {"time": at, "usageCoreNanoSeconds": nanoseconds} | ({"usageNanoCores": sum(known)} if known else {})


def _file_system(at: str, size: FileSystem) -> _Json:
    return {
        "time": at,
        "availableBytes": size.available_bytes,
        "capacityBytes": size.total_bytes,
        "usedBytes": size.total_bytes - size.available_bytes,
        "inodes": size.inodes,
        "inodesFree": size.inodes_free,
        "inodesUsed": size.inodes - size.inodes_free,
    }


def _interface(interface: Interface) -> _Json:
    received, sent = interface.received, interface.transmitted
    return {
        "name": interface.name,
        "rxBytes": received.bytes,
        "rxErrors": received.errors,
        "txBytes": sent.bytes,
        "txErrors": sent.errors,
    }


def _time(moment: dt.datetime) -> str:
    return f"{moment.astimezone(dt.UTC):%Y-%m-%dT%H:%M:%SZ}"
