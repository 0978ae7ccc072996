"""The addresses that a node's pods have. Masters send them to every node, which resets connections to the others."""

from __future__ import annotations

from typing import Annotated

from orchestr8.api.fields import about, always, empty
from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.pods.pod import Pod

POD_ADDRESSES = "PodAddresses"


class PodAddresses(Object, frozen=True, kw_only=True):
    """The addresses of one node's pods, under the node's name. It is only sent to nodes and never stored."""

    kind: str = always(POD_ADDRESSES)
    metadata: Annotated[ObjectMeta, about("Identifies the node.")] = empty(ObjectMeta)
    started: Annotated[
        dict[str, int], about("For each address, the Unix time that no process of its pod predates.")
    ] = {}


def started_by_address(pod: Pod) -> dict[str, int]:
    """Return the pod's entries. Whether it is ready or terminating does not matter."""
    status = pod.status
    if pod.has_finished or pod.spec.host_network or not status.pod_ip:
        return {}
    containers = (*status.init_container_statuses, *status.container_statuses, *status.ephemeral_container_statuses)
    starts = [each.state.running.started_at for each in containers if each.state and each.state.running]
    states = (state for each in containers for state in (each.state, each.last_state))
    exits = [state.terminated.finished_at for state in states if state and state.terminated]
    seconds = [int(each.timestamp()) if each else 0 for each in starts or exits]
    started = min(seconds) if starts else max(seconds, default=0)
    return dict.fromkeys((status.pod_ip, *(each.ip for each in status.pod_ips if each.ip)), started)
