"""Collects a container's devices from the node's own inventory, device plugins and DRA plugins."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec

from orchestr8.api.cluster.extended_resources import device_resources
from orchestr8.api.pods.pod import Container, Pod
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.cdi import is_cdi_name
from orchestr8.worker.agent.plugins.devices.edits import DeviceEdits
from orchestr8.worker.agent.pods import container_order
from orchestr8.worker.agent.pods.claimed_devices import allocated_device_names, claimed_devices, plugin_claims
from orchestr8.worker.agent.pods.container_spec import requested_devices
from orchestr8.worker.agent.pods.node_resources import NodeResources
from orchestr8.worker.agent.pods.observed import ObservedPod


async def prepare_devices(
    context: AgentContext, node: NodeResources, pod: Pod, container: Container, observed: ObservedPod
) -> DeviceEdits:
    """Allocate the container's devices. Raises ConfigMissing or VolumeFailed."""
    uid, finished = pod.metadata.uid, container_order.finished_init_containers(pod, observed)
    counts, of_plugins = requested_devices(container), node.plugins.device_counts()
    own_counts = {name: count for name, count in counts.items() if name not in of_plugins}
    edits = _take_own_devices(context, node, pod, container, own_counts, finished)
    privileged = container.security_context is not None and bool(container.security_context.privileged)
    for resource, count in counts.items():
        if count and resource in of_plugins:
            plugins = (await node.plugins.start()).devices
            edits = edits.merged(
                await plugins.prepare(uid, container.name, resource, count, instead_of=finished, privileged=privileged)
            )
    for claim, driver, requests in plugin_claims(pod, container, context.assignments()):
        names = await (await node.plugins.start()).dra.prepare(uid, claim, driver, requests)
        edits = edits.merged(DeviceEdits(devices=tuple(names)))
    if any(map(is_cdi_name, edits.devices)):
        adapted = await context.host.prepare_cdi(edits.devices, await context.runtime.version())
        edits = msgspec.structs.replace(edits, devices=adapted.devices, groups=adapted.groups)
    return edits


def _take_own_devices(
    context: AgentContext,
    node: NodeResources,
    pod: Pod,
    container: Container,
    requested: Mapping[str, int],
    finished: Sequence[str],
) -> DeviceEdits:
    manager, assignments, node_name = node.devices, context.assignments(), context.settings.node_name
    # Other extended resources are plain counters that a user added to the node's capacity.
    resources = device_resources(assignments.node(node_name)).union(manager.capacity())
    uid, claimed = pod.metadata.uid, claimed_devices(pod, container, assignments, node_name)
    claimed_paths = manager.take_claimed(uid, container.name, claimed)
    counts = {name: count for name, count in requested.items() if name in resources}
    allocated = set(allocated_device_names(assignments, node_name)) if counts else ()
    held = manager.take(uid, container.name, counts, instead_of=finished, allocated=allocated)
    paths = tuple(dict.fromkeys((*manager.paths(held), *claimed_paths)))
    return DeviceEdits(devices=paths, labels=manager.labels(uid, container.name))
