"""Helpers that read the state and output of pods."""

from __future__ import annotations

from typing import Any

from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.space import Object, Space


def has_ended(pod: Object) -> bool:
    return pod["status"].get("phase") in ("Succeeded", "Failed")


def state_of(pod: Object, name: str = "main") -> dict[str, Any]:
    """Return the state of the named container, or {} if the node has not reported it yet."""
    statuses = [*pod["status"].get("containerStatuses", []), *pod["status"].get("initContainerStatuses", [])]
    state: dict[str, Any] = next((each["state"] for each in statuses if each["name"] == name), {})
    return state


def output(cluster: Cluster, here: Space, name: str, container: str = "main", *, ends_well: bool = True) -> str:
    """Wait until the pod has finished, and return the output of a container."""
    done = here.pod_when(name, "has finished", has_ended)
    text = cluster.kubectl("logs", "-n", here.name, name, "-c", container)
    assert done["status"]["phase"] == "Succeeded" or not ends_well, f"{done['status']}\n{text}"
    return text


def ended_by_deadline(cluster: Cluster, here: Space, name: str) -> Object:
    """Set a two-second deadline once the pod logs that it handles signals, and return the finished pod."""
    here.pod_when(name, "runs", lambda pod: "running" in state_of(pod))
    until(f"{name} handles signals", lambda: cluster.kubectl("logs", "-n", here.name, name), holds=bool)
    here.patch("Pod", name, {"spec": {"activeDeadlineSeconds": 2}})
    return here.pod_when(name, "has finished", has_ended)
