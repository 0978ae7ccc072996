"""Plan the steps that bring hosts from their observed state to the desired state. Pure.

A plan omits what is already done, so a command can be repeated, even after failing halfway. All obstacles are reported
together, as one Conflict, before the first step.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from shlex import quote
from typing import Literal

from orchestr8.cli.hosts.remote.cluster_file import WantedHost, parse_login
from orchestr8.cli.hosts.remote.observed import ClusterState, ObservedHost
from orchestr8.cli.hosts.setup import setup_marker
from orchestr8.config import HOST_NAME
from orchestr8.doctor.system import describe_too_old
from orchestr8.errors import Conflict
from orchestr8.release.manifest import ReleaseManifest, is_newer, is_older
from orchestr8.upgrade.compatibility import path_obstacle

Action = Literal[
    "install",
    "start",
    "init",
    "adopt",
    "resume init",
    "restore",
    "reconnect",
    "drop",
    "delete node",
    "join",
    "back up",
    "replace",
    "upgrade",
    "uninstall",
]

_DESCRIPTIONS: dict[Action, str] = {
    "install": "install orchestr8",
    "start": "start its {role}",
    "init": "create the cluster, as master {name}",
    "adopt": "adopt the cluster from `orchestr8 up` with its pods and volumes, as master {name}",
    "resume init": "resume creating the cluster, as master {name}",
    "restore": "restore the cluster, as master {name}",
    "reconnect": "connect its worker to the restored cluster",
    "drop": "remove {role} {name} of the backup, which is not among the hosts",
    "delete node": "delete node {name}, whose disk was lost",
    "join": "join as {role} {name}",
    "back up": "create a backup",
    "replace": "install the new version and restart; its pods keep running",
    "upgrade": "start a cluster upgrade",
    "uninstall": "remove orchestr8 with all its pods and data",
}


@dataclass(frozen=True, slots=True)
class SshStep:
    """One step on one host. ``address`` is where other hosts reach it, or "" to let the host choose.

    ``member`` is the master or node of a restored cluster that the step removes, or that the host joins as.
    """

    action: Action
    host: ObservedHost
    role: str = ""
    address: str = ""
    member: str = ""

    def __str__(self) -> str:
        name = self.member or self.host.name_as(self.role)
        return f"{self.host}: " + _DESCRIPTIONS[self.action].format(role=self.role, name=name)


def without_duplicates(hosts: Sequence[ObservedHost]) -> list[ObservedHost]:
    """Drop hosts that were inspected only to find the cluster and duplicate one of the desired hosts."""
    wanted = [(host.host_name, host.addresses) for host in hosts if host.wanted.roles]
    return [host for host in hosts if host.wanted.roles or (host.host_name, host.addresses) not in wanted]


def masters_among(hosts: Sequence[ObservedHost]) -> list[ObservedHost]:
    """Return the current masters, running ones first. Raises Conflict if the hosts are in different clusters."""
    joined = [(host, role) for name in ("master", "worker") for host in hosts if (role := host.roles.get(name))]
    _raise_conflicts(
        f"{host} belongs to a different cluster than {joined[0][0]}"
        + (
            ", and clusters cannot be merged: omit one of them, and copy its objects with `orchestr8 export FILE`"
            if host.has_run_up or joined[0][0].has_run_up
            else ": omit it, or run on that host: orchestr8 leave"
        )
        for host, role in joined
        if not role.authorities & joined[0][1].authorities
    )
    return sorted((host for host in hosts if "master" in host.roles), key=lambda host: not _is_running(host, "master"))


def plan_growth(
    hosts: Sequence[ObservedHost], cluster: ClusterState | None, program: ReleaseManifest | None
) -> list[SshStep]:
    """Return the steps that give the hosts their roles. ``cluster`` is None if no master is reachable.

    Without a quorum, the plan only starts the stopped masters, because the remaining steps depend on their state.
    """
    _raise_conflicts([*_host_problems(hosts), *_old_systems(hosts)])
    masters = masters_among(hosts)
    stopped = [
        SshStep("start", host, role)
        for role in ("master", "worker")
        for host in hosts
        if role in host.wanted.roles and role in host.roles and not _is_running(host, role)
    ]
    # Repeating `join` completes an interrupted one, and also starts the role.
    interrupted = [
        (host, role)
        for host in hosts
        for role in host.wanted.roles
        if role in host.roles and host.roles[role].unfinished == setup_marker.JOIN
    ]
    missing = [(host, role) for role in ("master", "worker") for host in hosts if _lacks_role(host, role)]
    if not any(host.roles for host in hosts):
        if not missing or missing[0][1] != "master":
            raise Conflict("none of these hosts is a master: specify one with --masters")
        first = missing[0][0]
        steps = [SshStep("init", first, "master", _first_address(first, hosts)), *_join_steps(missing[1:])]
    elif not masters:
        raise Conflict(
            f"{next(host for host in hosts if host.roles)} belongs to a cluster, but none of these hosts is one of "
            "its masters: add one, or restore the cluster with `orchestr8 cluster create --restore URL`"
        )
    elif first_master_steps := _resume_first_master(masters, hosts):
        steps = first_master_steps
    elif cluster is None or not cluster.leader:
        steps = [step for step in stopped if step.role == "master"]
        if not steps:
            raise Conflict(f"the cluster of {masters[0]} has no quorum: run `orchestr8 status` on that host")
    else:
        _raise_conflicts([*_removed_master_problems(masters, cluster), *_name_conflicts(missing, cluster)])
        known = [(host, cluster.nodes.get(host.name_as(role))) for host, role in missing if role == "worker"]
        lost = [host for host, node in known if node is not None and not node.is_awaited]
        stopped = [step for step in stopped if (step.host, step.role) not in interrupted]
        resumed = [SshStep("join", host, role) for host, role in interrupted]
        steps = [*stopped, *resumed, *(SshStep("delete node", host, "worker") for host in lost)]
        steps += _join_steps(missing, cluster)
    return _with_installations(steps, [step.host for step in steps], hosts, cluster, program)


def plan_restore(
    hosts: Sequence[ObservedHost],
    cluster: ClusterState | None,
    program: ReleaseManifest | None,
    source: str,
    *,
    new_keys: bool = False,
) -> list[SshStep]:
    """Return the next steps that rebuild a lost cluster on the hosts from the backup ``source``.

    The hosts are the whole new cluster. Masters and nodes of the backup that are not among them, and have not returned
    by themselves, are removed, so that nothing waits for them.
    """
    _raise_conflicts([*_host_problems(hosts), *_old_systems(hosts)])
    masters = masters_among(hosts)
    first = next((host for host in masters if host.roles["master"].unfinished == setup_marker.RESTORE), None)
    if first is not None or not masters:
        _raise_conflicts(
            f"{host} is a node of the former cluster, which --replace-keys shuts out: reinstall its system, or run "
            "`orchestr8 uninstall --all` there if you trust it"
            for host in hosts
            if new_keys and "worker" in host.roles and host is not first
        )
        first = first or next(host for host in hosts if "master" in host.wanted.roles)
        restore = SshStep("restore", first, "master", _first_address(first, hosts))
        return _with_installations([restore], hosts, hosts, None, program)
    if all(host.restored_from != source for host in masters):
        raise Conflict(
            f"{masters[0]} is still a master, so its state may be newer than the backup: run `orchestr8 status` there, "
            "or, to discard that state, `orchestr8 uninstall --purge`"
        )
    steps = plan_growth(hosts, cluster, program)
    if cluster is None or not cluster.leader:
        return steps
    survivors = [host for host in hosts if _is_running(host, "worker") and _awaited_node(cluster, host, "worker")]
    # The address of a former master may now belong to another host.
    stale_masters = [
        name
        for name, member in cluster.masters.items()
        if member.is_awaited
        and not any(_is_named(host, "master", name) and member.address in host.addresses for host in hosts)
    ]
    steps = [
        *(SshStep("reconnect", host, "worker") for host in survivors),
        *(SshStep("drop", masters[0], "master", member=name) for name in stale_masters),
        # Workers join first, so that the volumes are restored while the other masters join.
        *sorted(steps, key=lambda step: step.action == "join" and step.role == "master"),
    ]
    # Nodes are removed last, so that every new node can take their volumes and a survivor has time to reconnect.
    return steps or [
        SshStep("drop", masters[0], "worker", member=name)
        for name, node in cluster.nodes.items()
        if node.is_awaited and not any(_is_named(host, "worker", name) for host in hosts)
    ]


def _is_named(host: ObservedHost, role: str, name: str) -> bool:
    return role in (*host.wanted.roles, *host.roles) and host.name_as(role) == name


def _with_installations(
    steps: list[SshStep],
    involved: Sequence[ObservedHost],
    hosts: Sequence[ObservedHost],
    cluster: ClusterState | None,
    program: ReleaseManifest | None,
) -> list[SshStep]:
    """Return the steps, preceded by an installation on each of the ``involved`` hosts that needs one."""
    need_binary = [host for host in hosts if any(each is host for each in involved) and _needs_binary(host, program)]
    if need_binary:
        _raise_conflicts(_binary_problems(need_binary, program))
        assert program is not None
        if not any(step.action == "adopt" for step in steps):
            _raise_conflicts(_version_mismatches(cluster, program))
    return [*(SshStep("install", host) for host in need_binary), *steps]


def plan_upgrade(hosts: Sequence[ObservedHost], cluster: ClusterState, program: ReleaseManifest) -> list[SshStep]:
    """Return the steps that upgrade the hosts: first the masters, with the leader last, and then the workers."""
    masters = masters_among(hosts)
    members = [host for host in hosts if host.roles]
    versions = {id(host): _running_versions(host, cluster) for host in members}
    outdated = [host for host in members if {host.file_version, *versions[id(host)]} != {program.version}]
    _raise_conflicts(_unsupported_members(cluster, program))
    if all(host.file_version and versions[id(host)] <= {host.file_version} for host in members):
        everywhere = {each.version for each in (*cluster.masters.values(), *cluster.nodes.values())}
        return [SshStep("upgrade", masters[0])] if outdated or everywhere != {program.version} else []
    named = {host.name_as("master") for host in masters}
    _raise_conflicts(
        [
            *_host_problems(outdated),
            *(
                f"{host} is run by `orchestr8 up`: adopt it with `cluster create`"
                for host in outdated
                if host.has_run_up
            ),
            *_binary_problems(outdated, program),
            *(() if cluster.leader else ("the cluster has no quorum: see `orchestr8 status`",)),
            *(f"master {name} is not among the hosts: add it" for name in cluster.masters if name not in named),
            *(
                f"the {role} on {host} is not running: systemctl start orchestr8-{quote(role)}"
                for host in members
                for role in host.roles
                if not _is_running(host, role)
            ),
            *(
                f"master {name} is not connected: bring it back first"
                for name, at in cluster.masters.items()
                if not at.is_up
            ),
            *(
                f"{host} runs {version}, which is newer than the binary ({program.version}): use a newer binary"
                for host in outdated
                for version in sorted(versions[id(host)])
                if is_newer(version, program.version)
            ),
        ]
    )
    outdated.sort(key=lambda host: 2 if "master" not in host.roles else host.name_as("master") == cluster.leader)
    return [SshStep("back up", masters[0]), *(SshStep("replace", host) for host in outdated)]


def plan_destruction(hosts: Sequence[ObservedHost]) -> list[SshStep]:
    """Return the steps that remove orchestr8 from the hosts, masters last."""
    masters_among(hosts)
    _raise_conflicts(
        f"{host} has cluster state but no orchestr8 to remove it: install orchestr8 there first"
        for host in hosts
        if host.roles and not host.has_program
    )
    steps = [
        SshStep("uninstall", host, "master" if "master" in host.roles else "") for host in hosts if host.has_program
    ]
    return sorted(steps, key=lambda step: step.role)


def unlisted(hosts: Sequence[ObservedHost], cluster: ClusterState) -> list[str]:
    """Return the cluster's masters and nodes that are not among the desired hosts."""
    return [
        f"{word} {name}"
        for role, word in (("master", "master"), ("worker", "node"))
        for name in cluster.members(role)
        if not any(role in host.wanted.roles and host.name_as(role) == name for host in hosts)
    ]


def other_hosts(master: ObservedHost, cluster: ClusterState) -> list[WantedHost]:
    """Return logins for the cluster's other hosts, using their addresses and this master's SSH user."""
    own = {master.name_as(role) for role in master.roles}
    masters = {name: each.address for name, each in cluster.masters.items()}
    addresses = {name: each.address for name, each in cluster.nodes.items()} | masters
    others = [(name, at) for name, at in addresses.items() if name not in own and at not in master.addresses]
    user = master.wanted.login.user
    logins = (parse_login(f"[{at}]" if ":" in at else at or name, user) for name, at in others)
    return [WantedHost(login) for login in dict.fromkeys(logins)]


def require_members(hosts: Sequence[ObservedHost]) -> None:
    """Raise Conflict if a host that was found through a member's address is not a member."""
    _raise_conflicts(
        f"{host} is not the host that the cluster has at that address: specify the hosts with --masters and --workers"
        for host in hosts
        if not host.roles
    )


def _raise_conflicts(problems: Iterable[str]) -> None:
    if found := list(dict.fromkeys(problems)):
        raise Conflict("\n".join(found))


def _is_running(host: ObservedHost, role: str) -> bool:
    return role in host.roles and host.roles[role].is_running


def _lacks_role(host: ObservedHost, role: str) -> bool:
    return role in host.wanted.roles and role not in host.roles


def _awaited_node(cluster: ClusterState | None, host: ObservedHost, role: str) -> str:
    """Return the name of the restored node that is waiting for this host's worker, or ""."""
    node = cluster.nodes.get(host.name_as(role)) if cluster is not None and role == "worker" else None
    return host.name_as(role) if node is not None and node.is_awaited else ""


def _join_steps(missing: Sequence[tuple[ObservedHost, str]], cluster: ClusterState | None = None) -> list[SshStep]:
    return [
        SshStep("join", host, role, host.wanted.address, _awaited_node(cluster, host, role)) for host, role in missing
    ]


def _resume_first_master(masters: Sequence[ObservedHost], hosts: Sequence[ObservedHost]) -> list[SshStep]:
    """Return the step that completes a first master left by `up` or an interrupted `master init`, if any."""
    for host in masters:
        if host.has_run_up:
            return [SshStep("adopt", host, "master", _first_address(host, hosts))]
        if host.roles["master"].unfinished in (setup_marker.INIT, setup_marker.INIT_WITH_WORKER):
            return [SshStep("resume init", host, "master", host.wanted.address)]
    return []


def _needs_binary(host: ObservedHost, program: ReleaseManifest | None) -> bool:
    """Return whether to install the binary. A member keeps its version until an upgrade, unless it is adopted."""
    if not (host.has_program and host.has_units):
        return True
    return (not host.roles or host.has_run_up) and program is not None and host.file_version != program.version


def _first_address(first: ObservedHost, hosts: Sequence[ObservedHost]) -> str:
    """Return the first master's address, as seen in the SSH connections to it or from it."""
    seen = [first.reached_at, *(host.reached_from for host in hosts)]
    usable = (each for each in seen if each in first.addresses and not ipaddress.ip_address(each).is_link_local)
    return first.wanted.address or next(usable, "")


def _host_problems(hosts: Sequence[ObservedHost]) -> Iterator[str]:
    named: dict[tuple[str, str], ObservedHost] = {}
    for host in hosts:
        if not host.has_systemd:
            yield f"systemd is not running on {host}: set it up manually with `orchestr8 join ADDRESS TOKEN`"
        if host.has_run_up and host.wanted.roles == ("worker",):
            yield f"{host} has a cluster from `orchestr8 up`: to keep and extend it, add the host to --masters too"
        if host.wanted.address and host.wanted.address not in host.addresses and not host.roles:
            yield f"{host} does not have the address {host.wanted.address}: use one of {', '.join(host.addresses)}"
        for role in (*host.wanted.roles, *host.roles):
            name = host.name_as(role)
            section = f'[hosts."{host.wanted.login}"] of cluster.toml'
            if not HOST_NAME.fullmatch(name):
                yield f"{name!r} is not a valid name for {host}: set another in {section}"
            elif (other := named.setdefault((role, name), host)) is not host:
                yield f"{other} and {host} are both named {name}: rename one in {section}"


def _old_systems(hosts: Sequence[ObservedHost]) -> Iterator[str]:
    for host in hosts:
        if host.system.is_too_old and _lacks_role(host, "worker"):
            cause, remedy = describe_too_old(host.system)
            yield f"{host}: {cause}: {remedy}, or use it only as a master"


def _removed_master_problems(masters: Sequence[ObservedHost], cluster: ClusterState) -> Iterator[str]:
    for host in masters:
        if "master" in host.wanted.roles and host.name_as("master") not in cluster.masters:
            yield f"{host} was removed as a master; before adding it again, run on that host: orchestr8 leave"


def _name_conflicts(missing: Sequence[tuple[ObservedHost, str]], cluster: ClusterState) -> Iterator[str]:
    """Yield an error for each name in use at another address. At the same address, the host is rejoining."""
    for host, role in missing:
        name = host.name_as(role)
        known = cluster.members(role).get(name)
        if known and not known.is_awaited and known.address not in (*host.addresses, name, host.wanted.login.host):
            yield (
                f"the cluster already has a {role} {name} at {known.address}, which is not {host}: choose another "
                f"name or, if that host is permanently lost: orchestr8 node remove {quote(name)}"
            )


def _binary_problems(hosts: Sequence[ObservedHost], program: ReleaseManifest | None) -> Iterator[str]:
    for host in hosts:
        if program is None:
            yield "this orchestr8 is not the self-contained binary, which the hosts need: specify one with --program"
        elif host.architecture != program.architecture:
            yield (
                f"{host} is {host.architecture}, but the binary is for {program.architecture}: specify another "
                "with --program"
            )


def _version_mismatches(cluster: ClusterState | None, program: ReleaseManifest) -> Iterator[str]:
    running = {each.version for each in cluster.masters.values() if each.is_up} if cluster else set()
    if others := sorted(running - {program.version, ""}):
        yield (
            f"the masters run {', '.join(others)}, but the binary is {program.version}: specify their version with "
            "--program, or first run: orchestr8 cluster upgrade-over-ssh"
        )


def _running_versions(host: ObservedHost, cluster: ClusterState) -> set[str]:
    known = (cluster.members(role).get(host.name_as(role)) for role in host.roles)
    return {each.version for each in known if each is not None and each.version}


def _unsupported_members(cluster: ClusterState, program: ReleaseManifest) -> Iterator[str]:
    """This includes the members that are offline or not among the hosts, because the new masters would reject them."""
    members = (*cluster.masters.items(), *cluster.nodes.items())
    for name, version in sorted({(name, each.version) for name, each in members}):
        if is_older(version, program.upgrades_from):
            yield f"{name}: {path_obstacle(version, program)}"
