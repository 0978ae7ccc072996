"""The observed state of hosts and their cluster, parsed from command output. Pure."""

from __future__ import annotations

import base64
import json
import re
from dataclasses import dataclass, field
from pathlib import Path

from orchestr8.api.cluster.node import AWAITS_HOST
from orchestr8.api.machinery.conditions import document_is_ready
from orchestr8.cli.hosts.remote.cluster_file import WantedHost
from orchestr8.distributions.table import OperatingSystem, identify
from orchestr8.raft.membership.members import INVITED

# This script works without orchestr8 on the host, and with every released version.
HOST_SCRIPT = Path(__file__).with_name("observe_host.sh").read_text().rstrip()

_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", re.DOTALL)


@dataclass(frozen=True, slots=True)
class JoinedRole:
    """A role in which a host has joined a cluster.

    ``authorities`` are the CAs that it trusts; there are two during a rotation. ``unfinished`` is the setup command
    that was interrupted, or "".
    """

    name: str
    authorities: frozenset[bytes]
    is_running: bool = True
    unfinished: str = ""


@dataclass(frozen=True, slots=True)
class ObservedHost:
    """An inspected host. ``file_version`` is "" unless orchestr8 was installed from the binary.

    ``reached_at`` and ``reached_from`` are the server and client addresses of the SSH connection, or "" without one.
    """

    wanted: WantedHost
    host_name: str
    architecture: str = ""
    system: OperatingSystem = field(default_factory=lambda: identify({}))
    addresses: tuple[str, ...] = ()
    reached_at: str = ""
    reached_from: str = ""
    has_systemd: bool = True
    has_program: bool = False
    has_units: bool = False
    has_run_up: bool = False
    file_version: str = ""
    firewall: str = ""  # the program that manages it
    restored_from: str = ""  # the backup that its master was restored from
    roles: dict[str, JoinedRole] = field(default_factory=dict)

    def __str__(self) -> str:
        return self.wanted.login.host

    def name_as(self, role: str) -> str:
        """Return the host's current or future name in this role."""
        if role in self.roles:
            return self.roles[role].name
        return self.wanted.name or next((each.name for each in self.roles.values()), self.host_name)


@dataclass(frozen=True, slots=True)
class ObservedMember:
    """A master or node. ``address`` has no port, and ``is_up`` means connected or Ready.

    A member that ``is_awaited`` has not joined yet, or has not returned since the cluster was restored.
    """

    address: str
    version: str
    is_up: bool = True
    is_awaited: bool = False


@dataclass(frozen=True, slots=True)
class ClusterState:
    """An inspected cluster. ``leader`` is "" without a quorum. New hosts join at ``join_address``."""

    leader: str
    join_address: str
    masters: dict[str, ObservedMember]
    nodes: dict[str, ObservedMember]

    def members(self, role: str) -> dict[str, ObservedMember]:
        return self.masters if role == "master" else self.nodes


def parse_host(wanted: WantedHost, printed: str) -> ObservedHost:
    """Parse the output of HOST_SCRIPT, ignoring other lines such as a login banner."""
    facts = dict(line.split("=", 1) for line in printed.splitlines() if "=" in line)
    host_name = facts.get("host_name", "").partition(".")[0].lower()
    client, _, server, *_ = (*facts.get("connection", "").split(), "", "", "")
    roles = {
        role: JoinedRole(
            facts.get(f"{role}.name") or host_name,
            frozenset(_CERTIFICATE.findall(base64.b64decode(facts[f"{role}.ca"]))),
            facts.get(f"{role}.unit") in ("active", "reloading"),
            facts.get(f"{role}.unfinished", ""),
        )
        for role in ("master", "worker")
        if f"{role}.ca" in facts
    }
    release = {key.removeprefix("os."): value.strip("\"' ") for key, value in facts.items() if key.startswith("os.")}
    return ObservedHost(
        wanted,
        host_name,
        architecture=facts.get("architecture", ""),
        system=identify(release),
        addresses=tuple(facts.get("addresses", "").split()),
        reached_at=server,
        reached_from=client,
        has_systemd="systemd" in facts,
        has_program="program" in facts,
        has_units="units" in facts,
        has_run_up="up" in facts,
        firewall=facts.get("firewall", ""),
        file_version=facts.get("file_version", ""),
        restored_from=facts.get("restored_from", ""),
        roles=roles,
    )


def parse_cluster(master_list: str, node_list: str) -> ClusterState:
    """Parse the output of `orchestr8 master list -o json` and `orchestr8 get nodes -o json`."""
    response = json.loads(master_list)
    versions = {each["name"]: each.get("version") or "" for each in response["masters"]}
    versions[response["answeredBy"]] = response["version"]
    masters = {
        each["name"]: ObservedMember(
            each["address"].rpartition(":")[0].strip("[]"),
            versions[each["name"]],
            each["connected"],
            each.get("id") == INVITED,
        )
        for each in response["masters"]
    }
    nodes = {}
    for node in json.loads(node_list).get("items") or ():
        status = node.get("status") or {}
        addresses = (each["address"] for each in status.get("addresses") or () if each["type"] == "InternalIP")
        version = (status.get("nodeInfo") or {}).get("kubeletVersion", "").removeprefix("v")
        is_ready = document_is_ready(node)
        is_awaited = not is_ready and AWAITS_HOST in (node["metadata"].get("annotations") or {})
        nodes[node["metadata"]["name"]] = ObservedMember(next(addresses, ""), version, is_ready, is_awaited)
    join_master = response["leader"] or response["answeredBy"]
    join_address = next((each["address"] for each in response["masters"] if each["name"] == join_master), "")
    return ClusterState(response["leader"] or "", join_address, masters, nodes)
