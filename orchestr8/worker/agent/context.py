"""Holds the agent's settings, and what most of its parts work with. What only some of them need they get beside it."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass

import msgspec

from orchestr8 import limits
from orchestr8.clock import Clock
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.host.base import Host, HostFacts
from orchestr8.worker.agent.outbox import Outbox
from orchestr8.worker.runtime.base import Runtime
from orchestr8.worker.timings import Timings


@dataclass(frozen=True)
class AgentContext:
    """Holds what most parts of the agent work with. ``assignments()`` returns what the masters want of this node, as
    accepted last."""

    settings: AgentSettings
    facts: HostFacts
    host: Host
    runtime: Runtime
    outbox: Outbox
    clock: Clock
    assignments: Callable[[], Assignments]
    timings: Timings


class AgentSettings(msgspec.Struct, frozen=True, kw_only=True):
    """Holds the settings that the agent starts with; ``worker/main.py`` makes them from config.WorkerSettings.

    ``node_ip`` is where other nodes reach this one. ``masters`` has host:port of at least one master; the agent learns
    all others from it. ``towards`` is an address, such as a master's: when ``node_ip`` leaves this host, the one on the
    route to that address is used instead. With "", ``node_ip`` was given by the operator and is never replaced.
    ``taints`` are written ``key=value:Effect`` or ``key:Effect`` and set when the node registers for the first time.
    ``devices`` maps resources to patterns of device files, as pods/devices.py reads them. ``seccomp_dir`` is the folder
    with the profiles of pods (``localhostProfile``). ``service_cidr`` is used until a master tells the cluster's own.
    ``kubelet_port`` is where the kubelet's API is served; 0: nowhere. ``static_pod_dir`` has files of pods; "": none.
    """

    node_name: str
    node_ip: str
    masters: tuple[str, ...]
    towards: str = ""
    labels: Mapping[str, str] = {}
    taints: tuple[str, ...] = ()
    kubelet_port: int = 0
    static_pod_dir: str = ""
    max_pods: int = limits.PODS_PER_NODE
    reserved_cpu_millis: int | None = None
    reserved_memory_bytes: int | None = None
    devices: Mapping[str, tuple[str, ...]] = {}
    seccomp_dir: str = "/var/lib/orchestr8/worker/seccomp"
    service_cidr: str = "10.96.0.0/16"
    version: str = ""
