"""Hold what hosts and their cluster are like now, and read it from what they print. Pure."""

from __future__ import annotations

import base64
import json
import re
from dataclasses import dataclass, field

from orchestr8.api.status import document_is_ready
from orchestr8.cli.remote.cluster_file import WantedHost

# It needs no orchestr8 on the host, and fits every released version.
HOST_SCRIPT = r"""set +e
setting() {
  cat "/etc/orchestr8/$1.toml" "/etc/orchestr8/$1.d/"*.toml 2>/dev/null | awk -F "[\"']" -v section="[$1]" -v key="$2" '
    /^[ \t]*\[/ { inside = index($0, section) }
    inside && $1 ~ "^[ \t]*" key "[ \t]*=" { value = $2 }
    END { print value }'
}
echo "host_name=$(uname -n)"
echo "architecture=$(uname -m)"
echo "connection=$SSH_CONNECTION"
echo "addresses=$(hostname -I 2>/dev/null || ip -o address | awk -F '[ /]+' '{ printf "%s ", $4 }')"
test -d /run/systemd/system && echo systemd=yes
test -e /etc/systemd/system/orchestr8-master.service && echo units=yes
state=/var/lib/orchestr8
if ! test -e /etc/orchestr8/master.d/10-join.toml; then
  test -e $state/master/up.toml && echo up=yes
  # The first release's `up` left no record, and no settings.
  test -e $state/master/pki/ca.crt && { test -e $state/worker/pki/tls.crt || ! test -e $state/master/raft; } &&
    ! grep -qsE '^[[:space:]]*(\[members\]|masters[[:space:]]*=)' /etc/orchestr8/*.toml /etc/orchestr8/*.d/*.toml &&
    echo up=yes
fi
case $(readlink -f "$(command -v orchestr8)") in
  /usr/local/lib/orchestr8/*) echo program=yes; echo "file_version=$(readlink /usr/local/lib/orchestr8/current)" ;;
  ?*) echo program=yes ;;
esac
for role in master worker; do
  folder=$(setting $role data_dir)
  folder=${folder:-$state/$role}
  pki=$folder/pki
  test -e "$pki/ca.crt" || continue
  test -e "$pki/ca.key" || test -e "$pki/tls.crt" || continue
  echo "$role.unfinished=$(cat "$folder/setup-unfinished" 2>/dev/null)"
  echo "$role.ca=$(base64 <"$pki/ca.crt" | tr -d '\n')"
  name=$(setting $role name)
  echo "$role.name=${name:-$(cat "${folder%/*}/master/raft/node-id" 2>/dev/null)}"
  echo "$role.unit=$(systemctl is-active orchestr8-$role)"
done
true"""

_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", re.DOTALL)


@dataclass(frozen=True, slots=True)
class JoinedRole:
    """Describe a role that a host has joined in.

    ``authorities`` are the CAs that it trusts, two while they change. ``unfinished`` is the setup command that was
    interrupted, or "".
    """

    name: str
    authorities: frozenset[bytes]
    is_running: bool = True
    unfinished: str = ""


@dataclass(frozen=True, slots=True)
class SeenHost:
    """Describe a host. ``file_version`` is "" unless its `orchestr8` came from the file.

    ``reached_at`` and ``reached_from`` are the two addresses of the ssh connection, "" without one.
    """

    wanted: WantedHost
    host_name: str
    architecture: str = ""
    addresses: tuple[str, ...] = ()
    reached_at: str = ""
    reached_from: str = ""
    has_systemd: bool = True
    has_program: bool = False
    has_units: bool = False
    has_run_up: bool = False
    file_version: str = ""
    roles: dict[str, JoinedRole] = field(default_factory=dict)

    def __str__(self) -> str:
        return self.wanted.login.host

    def name_as(self, role: str) -> str:
        """Return the name that it has in this role, or will get."""
        if role in self.roles:
            return self.roles[role].name
        return self.wanted.name or next((each.name for each in self.roles.values()), self.host_name)


@dataclass(frozen=True, slots=True)
class SeenMember:
    """Describe a master or a node. ``address`` is without a port; ``is_up`` means connected, or Ready."""

    address: str
    version: str
    is_up: bool = True


@dataclass(frozen=True, slots=True)
class ClusterState:
    """Describe a cluster. ``leader`` is "" without a quorum; ``join_address`` is where new hosts turn to."""

    leader: str
    join_address: str
    masters: dict[str, SeenMember]
    nodes: dict[str, SeenMember]

    def members(self, role: str) -> dict[str, SeenMember]:
        return self.masters if role == "master" else self.nodes


def parse_host(wanted: WantedHost, printed: str) -> SeenHost:
    """Return the host that HOST_SCRIPT has printed. Other lines, such as a greeting, are passed over."""
    said = dict(line.split("=", 1) for line in printed.splitlines() if "=" in line)
    host_name = said.get("host_name", "").partition(".")[0].lower()
    client, _, server, *_ = (*said.get("connection", "").split(), "", "", "")
    roles = {
        role: JoinedRole(
            said.get(f"{role}.name") or host_name,
            frozenset(_CERTIFICATE.findall(base64.b64decode(said[f"{role}.ca"]))),
            said.get(f"{role}.unit") in ("active", "reloading"),
            said.get(f"{role}.unfinished", ""),
        )
        for role in ("master", "worker")
        if f"{role}.ca" in said
    }
    return SeenHost(
        wanted,
        host_name,
        architecture=said.get("architecture", ""),
        addresses=tuple(said.get("addresses", "").split()),
        reached_at=server,
        reached_from=client,
        has_systemd="systemd" in said,
        has_program="program" in said,
        has_units="units" in said,
        has_run_up="up" in said,
        file_version=said.get("file_version", ""),
        roles=roles,
    )


def parse_cluster(master_list: str, node_list: str) -> ClusterState:
    """Return the cluster of `orchestr8 master list -o json` and of `orchestr8 get nodes -o json`."""
    answer = json.loads(master_list)
    versions = {each["name"]: each.get("version") or "" for each in answer["masters"]}
    versions[answer["answeredBy"]] = answer["version"]
    masters = {
        each["name"]: SeenMember(
            each["address"].rpartition(":")[0].strip("[]"), versions[each["name"]], each["connected"]
        )
        for each in answer["masters"]
    }
    nodes = {}
    for node in json.loads(node_list).get("items") or ():
        status = node.get("status") or {}
        addresses = (each["address"] for each in status.get("addresses") or () if each["type"] == "InternalIP")
        version = (status.get("nodeInfo") or {}).get("kubeletVersion", "").removeprefix("v")
        nodes[node["metadata"]["name"]] = SeenMember(next(addresses, ""), version, document_is_ready(node))
    asked = answer["leader"] or answer["answeredBy"]
    join_address = next((each["address"] for each in answer["masters"] if each["name"] == asked), "")
    return ClusterState(answer["leader"] or "", join_address, masters, nodes)
