"""The Nodes, pod statuses and events that simulated nodes report. They are the same for both systems."""

from __future__ import annotations

import datetime as dt
import hashlib
import ipaddress

LABEL = "hollow"
PODS_PER_NODE = 250  # leaves room for a rollout and for the pods of lost nodes
STOP_SECONDS = 2.0  # a worker's minimum delay between the deletion of a Service's pod and its stop
START_EVENTS = (
    ("Pulled", "Container image already present on machine"),
    ("Created", "Created container: c"),
    ("Started", "Started container c"),
)
STOP_EVENTS = (("Killing", "Stopping container c"),)


def node_name(number):
    return f"hollow-{number:04}"


def node_ip(number):
    return f"10.200.{number // 250}.{number % 250 + 1}"


def timestamp():
    return dt.datetime.now(dt.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def node(number):
    name = node_name(number)
    size = {"cpu": "32", "memory": "64Gi", "ephemeral-storage": "100Gi", "pods": str(PODS_PER_NODE)}
    pressures = [{"type": f"{each}Pressure", "status": "False"} for each in ("Memory", "Disk", "PID")]
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "labels": {LABEL: "yes", "kubernetes.io/hostname": name}},
        "status": {
            "addresses": [{"type": "InternalIP", "address": node_ip(number)}, {"type": "Hostname", "address": name}],
            "capacity": size,
            "allocatable": size,
            "conditions": [*pressures, {"type": "Ready", "status": "True", "reason": "KubeletReady"}],
            "nodeInfo": {"operatingSystem": "linux", "architecture": "amd64", "kubeletVersion": "hollow"},
        },
    }


def free_address(pod_cidr, used):
    prefix = str(ipaddress.ip_network(pod_cidr).network_address).removesuffix("0")
    return next(address for host in range(2, 255) if (address := f"{prefix}{host}") not in used)


def pod_status(pod, host_ip, pod_ip=""):
    """Return the status of a running pod or, without ``pod_ip``, of one whose containers are being created."""
    now, ready = timestamp(), str(bool(pod_ip))
    conditions = {"PodReadyToStartContainers": ready, "Initialized": "True", "ContainersReady": ready, "Ready": ready}
    digest = hashlib.sha256(pod["metadata"]["uid"].encode()).hexdigest()
    containers = [
        {
            "name": each["name"],
            "image": each["image"],
            "imageID": f"{each['image']}@sha256:{'0123456789abcdef' * 4}",
            "ready": bool(pod_ip),
            "started": bool(pod_ip),
            "restartCount": 0,
            "state": {"running": {"startedAt": now}} if pod_ip else {"waiting": {"reason": "ContainerCreating"}},
            "allocatedResources": each["resources"]["requests"],
            "resources": each["resources"],
            **({"containerID": f"podman://{digest}"} if pod_ip else {}),
        }
        for each in pod["spec"]["containers"]
    ]
    return {
        "phase": "Running" if pod_ip else "Pending",
        "conditions": [
            {"type": name, "status": value, "lastTransitionTime": now} for name, value in conditions.items()
        ],
        "hostIP": host_ip,
        "hostIPs": [{"ip": host_ip}],
        "startTime": now,
        "containerStatuses": containers,
        **({"podIP": pod_ip, "podIPs": [{"ip": pod_ip}]} if pod_ip else {}),
    }
