"""The agent's settings and the dependencies shared by most of its components."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

import msgspec

from orchestr8 import limits
from orchestr8.util.clock import Clock
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.host.base import Host, HostFacts
from orchestr8.worker.agent.outbox import Outbox
from orchestr8.worker.runtime.base import Runtime
from orchestr8.worker.timings import Timings


@dataclass(frozen=True)
class AgentContext:
    """Dependencies shared by most agent components. ``assignments()`` returns the last accepted assignments."""

    settings: AgentSettings
    facts: HostFacts
    host: Host
    runtime: Runtime
    outbox: Outbox
    clock: Clock
    assignments: Callable[[], Assignments]
    timings: Timings
    # Why recent pods were not admitted, by UID. A rejected build pod may be deleted before its build is requested.
    rejected_pods: dict[str, str] = field(default_factory=dict)


class AgentSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The agent's startup settings, built by ``worker/main.py`` from config.WorkerSettings.

    - ``node_ip``: the address at which other nodes reach this one.
    - ``public_address``: the address at which other sites reach this node, or "".
    - ``masters``: host:port of at least one master, from which the agent discovers the others.
    - ``towards``: a remote address, such as a master's. If the host loses ``node_ip``, the source address of the route
      to ``towards`` replaces it. "" means that the operator set ``node_ip`` and it is never replaced.
    - ``taints``: ``key=value:Effect`` or ``key:Effect``, applied when the node first registers.
    - ``devices``: device file patterns by resource name (see pods/devices.py).
    - ``seccomp_dir``: the directory of the pods' ``localhostProfile`` files.
    - ``service_cidr``: used until a master sends the cluster's Service CIDR.
    - ``kubelet_port``: the port of the kubelet API; 0 disables it.
    - ``kubelet_dir``: the directory for the sockets and mounts of node plugins; "" disables them.
    - ``static_pod_dir``: the directory of static pod manifests; "" disables them.
    """

    node_name: str
    node_ip: str
    masters: tuple[str, ...]
    towards: str = ""
    public_address: str = ""
    labels: Mapping[str, str] = {}
    taints: tuple[str, ...] = ()
    kubelet_port: int = 0
    kubelet_dir: str = ""
    static_pod_dir: str = ""
    max_pods: int = limits.PODS_PER_NODE
    reserved_cpu_millis: int | None = None
    reserved_memory_bytes: int | None = None
    devices: Mapping[str, tuple[str, ...]] = {}
    gpu_shares: int = 1
    seccomp_dir: str = "/var/lib/orchestr8/worker/seccomp"
    service_cidr: str = "10.96.0.0/16"
    version: str = ""
