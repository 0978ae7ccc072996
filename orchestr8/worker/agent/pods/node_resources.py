"""The node-level facilities that all pods share. agent.py creates them once."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field

from orchestr8.api.pods.pod import Pod
from orchestr8.worker.agent.deleted_logs import DeletedLogs
from orchestr8.worker.agent.images.manager import ImageManager
from orchestr8.worker.agent.plugins.manager import PluginManager
from orchestr8.worker.agent.pods.addresses import Addresses, PolicyGate
from orchestr8.worker.agent.pods.devices import DeviceManager
from orchestr8.worker.agent.pods.step_queue import StepQueue
from orchestr8.worker.agent.volumes.pod_volumes import PodVolumes
from orchestr8.worker.network.base import PodNetwork


@dataclass(frozen=True)
class NodeResources:
    """Facilities shared by all pods on a node.

    ``node_ips()`` returns the host's addresses, which host-network pods also use. ``allocatable()`` returns the node's
    allocatable resources. ``wait_until_unused(pod)`` returns when no node sends requests to a deleted pod, and says
    whether it may stop as soon as it is idle. ``volume_refusal(pod)`` returns why a volume keeps the pod's containers
    from starting, or "".
    """

    images: ImageManager
    volumes: PodVolumes
    volume_refusal: Callable[[Pod], str]
    plugins: PluginManager
    devices: DeviceManager
    deleted_logs: DeletedLogs
    network: PodNetwork
    addresses: Addresses
    policy_gate: PolicyGate
    node_ips: Callable[[], tuple[str, ...]]
    allocatable: Callable[[], Mapping[str, str]]
    wait_until_unused: Callable[[Pod], Awaitable[bool]]
    steps: StepQueue = field(default_factory=StepQueue)
