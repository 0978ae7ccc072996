"""Decide the steps that bring hosts from what they are to what they shall be. Pure.

A plan has nothing for what is done already, so a command may be repeated, also after it has failed half-way. Whatever
stands in the way is refused as a whole, with Conflict, before the first step.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Literal

from orchestr8.cli.host import unfinished
from orchestr8.cli.remote.cluster_file import WantedHost, parse_login
from orchestr8.cli.remote.observed import ClusterState, SeenHost
from orchestr8.config import HOST_NAME
from orchestr8.errors import Conflict
from orchestr8.release.manifest import ReleaseManifest, version_order

Action = Literal[
    "install",
    "start",
    "init",
    "adopt",
    "resume init",
    "delete node",
    "join",
    "back up",
    "replace",
    "upgrade",
    "uninstall",
]

_WORDS: dict[Action, str] = {
    "install": "install orchestr8",
    "start": "start its {role}",
    "init": "create the cluster, as master {name}",
    "adopt": "adopt the cluster of `orchestr8 up` with its pods and volumes, as master {name}",
    "resume init": "resume creating the cluster, as master {name}",
    "delete node": "delete node {name}, whose disk is gone",
    "join": "join as {role} {name}",
    "back up": "make a backup",
    "replace": "install the new version and restart; its pods run on",
    "upgrade": "have the cluster upgrade itself",
    "uninstall": "remove orchestr8 with all its pods and data",
}


@dataclass(frozen=True, slots=True)
class SshStep:
    """Hold one thing to do on a host. ``address`` is the one at which others are to reach it, "" for its own choice."""

    action: Action
    host: SeenHost
    role: str = ""
    address: str = ""

    def __str__(self) -> str:
        return f"{self.host}: " + _WORDS[self.action].format(role=self.role, name=self.host.name_as(self.role))


def without_doubles(hosts: Sequence[SeenHost]) -> list[SeenHost]:
    """Drop the hosts that were looked at only to find the cluster, and are among the wanted ones too."""
    wanted = [(host.host_name, host.addresses) for host in hosts if host.wanted.roles]
    return [host for host in hosts if host.wanted.roles or (host.host_name, host.addresses) not in wanted]


def masters_among(hosts: Sequence[SeenHost]) -> list[SeenHost]:
    """Return the hosts that are masters now, those that run first. Raises Conflict for hosts of several clusters."""
    joined = [(host, role) for name in ("master", "worker") for host in hosts if (role := host.roles.get(name))]
    _refuse(
        f"{host} belongs to another cluster than {joined[0][0]}"
        + (
            ", and clusters cannot be merged: omit one of them, and copy its objects with `orchestr8 export`"
            if host.has_run_up or joined[0][0].has_run_up
            else ": leave it out, or type there: orchestr8 leave"
        )
        for host, role in joined
        if not role.authorities & joined[0][1].authorities
    )
    return sorted((host for host in hosts if "master" in host.roles), key=lambda host: not _runs(host, "master"))


def plan_growth(
    hosts: Sequence[SeenHost], cluster: ClusterState | None, program: ReleaseManifest | None
) -> list[SshStep]:
    """Return the steps that give the hosts their roles. ``cluster`` is None if no master answers.

    While masters that have been set up do not run, the plan only starts them: what else is to do, they have to say.
    """
    _refuse(_unfit(hosts))
    masters = masters_among(hosts)
    stopped = [
        SshStep("start", host, role)
        for role in ("master", "worker")
        for host in hosts
        if role in host.wanted.roles and role in host.roles and not _runs(host, role)
    ]
    # Repeating `join` completes an interrupted one, and also starts the role.
    interrupted = [
        (host, role)
        for host in hosts
        for role in host.wanted.roles
        if role in host.roles and host.roles[role].unfinished == unfinished.JOIN
    ]
    missing = [(host, role) for role in ("master", "worker") for host in hosts if _lacks(host, role)]
    if not any(host.roles for host in hosts):
        if not missing or missing[0][1] != "master":
            raise Conflict("none of these hosts is a master or shall be one: name one with --masters")
        first = missing[0][0]
        steps = [SshStep("init", first, "master", _first_address(first, hosts)), *_joins(missing[1:])]
    elif not masters:
        raise Conflict(
            f"{next(host for host in hosts if host.roles)} belongs to a cluster, but none of these hosts is a master"
            " of it: name one too, or bring the cluster back with `orchestr8 master init --restore`"
        )
    elif founding := _resumed_founding(masters, hosts):
        steps = founding
    elif cluster is None or not cluster.leader:
        steps = [step for step in stopped if step.role == "master"]
        if not steps:
            raise Conflict(f"the cluster of {masters[0]} has no quorum: see `orchestr8 status` there")
    else:
        _refuse([*_removed(masters, cluster), *_names_taken(missing, cluster)])
        lost = [host for host, role in missing if role == "worker" and host.name_as(role) in cluster.nodes]
        stopped = [step for step in stopped if (step.host, step.role) not in interrupted]
        resumed = [SshStep("join", host, role) for host, role in interrupted]
        steps = [*stopped, *resumed, *(SshStep("delete node", host, "worker") for host in lost), *_joins(missing)]
    bare = [host for host in hosts if any(step.host is host for step in steps) and _needs_program(host, program)]
    if bare:
        _refuse(_unfit_program(bare, program))
        assert program is not None
        if not any(step.action == "adopt" for step in steps):
            _refuse(_other_versions(cluster, program))
    return [*(SshStep("install", host) for host in bare), *steps]


def plan_upgrade(hosts: Sequence[SeenHost], cluster: ClusterState, program: ReleaseManifest) -> list[SshStep]:
    """Return the steps that bring the hosts to the program's version: masters, the leader last, then workers."""
    masters = masters_among(hosts)
    members = [host for host in hosts if host.roles]
    versions = {id(host): _running_versions(host, cluster) for host in members}
    behind = [host for host in members if {host.file_version, *versions[id(host)]} != {program.version}]
    if all(host.file_version and versions[id(host)] <= {host.file_version} for host in members):
        everywhere = {each.version for each in (*cluster.masters.values(), *cluster.nodes.values())}
        return [SshStep("upgrade", masters[0])] if behind or everywhere != {program.version} else []
    named = {host.name_as("master") for host in masters}
    _refuse(
        [
            *_unfit(behind),
            *(f"{host} is run by `orchestr8 up`: adopt it with `cluster create`" for host in behind if host.has_run_up),
            *_unfit_program(behind, program),
            *(() if cluster.leader else ("the cluster has no quorum: see `orchestr8 status`",)),
            *(f"master {name} is not among the hosts: name it too" for name in cluster.masters if name not in named),
            *(
                f"its {role} does not run on {host}: systemctl start orchestr8-{role}"
                for host in members
                for role in host.roles
                if not _runs(host, role)
            ),
            *(
                f"master {name} is not there: bring it back first"
                for name, at in cluster.masters.items()
                if not at.is_up
            ),
            *(problem for host in behind for problem in _no_way(host, versions[id(host)], program)),
        ]
    )
    behind.sort(key=lambda host: 2 if "master" not in host.roles else host.name_as("master") == cluster.leader)
    return [SshStep("back up", masters[0]), *(SshStep("replace", host) for host in behind)]


def plan_destruction(hosts: Sequence[SeenHost]) -> list[SshStep]:
    """Return the steps that remove everything from the hosts, from the masters last."""
    masters_among(hosts)
    _refuse(
        f"{host} has state but no program to remove it with: install orchestr8 there first"
        for host in hosts
        if host.roles and not host.has_program
    )
    steps = [
        SshStep("uninstall", host, "master" if "master" in host.roles else "") for host in hosts if host.has_program
    ]
    return sorted(steps, key=lambda step: step.role)


def unlisted(hosts: Sequence[SeenHost], cluster: ClusterState) -> list[str]:
    """Return the masters and nodes that none of the hosts is wanted as."""
    return [
        f"{word} {name}"
        for role, word in (("master", "master"), ("worker", "node"))
        for name in cluster.members(role)
        if not any(role in host.wanted.roles and host.name_as(role) == name for host in hosts)
    ]


def other_hosts(master: SeenHost, cluster: ClusterState) -> list[WantedHost]:
    """Return where the cluster's other hosts are logged in to: at their addresses, as the user of this master."""
    own = {master.name_as(role) for role in master.roles}
    masters = {name: each.address for name, each in cluster.masters.items()}
    addresses = {name: each.address for name, each in cluster.nodes.items()} | masters
    others = [(name, at) for name, at in addresses.items() if name not in own and at not in master.addresses]
    user = master.wanted.login.user
    logins = (parse_login(f"[{at}]" if ":" in at else at or name, user) for name, at in others)
    return [WantedHost(login) for login in dict.fromkeys(logins)]


def refuse_strangers(hosts: Sequence[SeenHost]) -> None:
    """Raise Conflict for a host that was found by an address which the cluster knows, and is no member of it."""
    _refuse(
        f"{host} is not the host that the cluster knows there: name the hosts with --masters and --workers"
        for host in hosts
        if not host.roles
    )


def _refuse(problems: Iterable[str]) -> None:
    if found := list(dict.fromkeys(problems)):
        raise Conflict("\n".join(found))


def _runs(host: SeenHost, role: str) -> bool:
    return role in host.roles and host.roles[role].is_running


def _lacks(host: SeenHost, role: str) -> bool:
    return role in host.wanted.roles and role not in host.roles


def _joins(missing: Sequence[tuple[SeenHost, str]]) -> list[SshStep]:
    return [SshStep("join", host, role, host.wanted.address) for host, role in missing]


def _resumed_founding(masters: Sequence[SeenHost], hosts: Sequence[SeenHost]) -> list[SshStep]:
    """Return the step that completes a first master which `up` or an interrupted `master init` has left, if any."""
    for host in masters:
        if host.has_run_up:
            return [SshStep("adopt", host, "master", _first_address(host, hosts))]
        if host.roles["master"].unfinished in (unfinished.INIT, unfinished.INIT_WITH_WORKER):
            return [SshStep("resume init", host, "master", host.wanted.address)]
    return []


def _needs_program(host: SeenHost, program: ReleaseManifest | None) -> bool:
    """Return whether the host gets the file. A member keeps its version until an upgrade, unless it is adopted."""
    if not (host.has_program and host.has_units):
        return True
    return (not host.roles or host.has_run_up) and program is not None and host.file_version != program.version


def _first_address(first: SeenHost, hosts: Sequence[SeenHost]) -> str:
    """Return the address at which the first master was reached, or from which it has reached the others."""
    seen = [first.reached_at, *(host.reached_from for host in hosts)]
    usable = (each for each in seen if each in first.addresses and not ipaddress.ip_address(each).is_link_local)
    return first.wanted.address or next(usable, "")


def _unfit(hosts: Sequence[SeenHost]) -> Iterator[str]:
    named: dict[tuple[str, str], SeenHost] = {}
    for host in hosts:
        if not host.has_systemd:
            yield f"systemd does not run on {host}: set it up by hand, with `orchestr8 join`"
        if host.has_run_up and host.wanted.roles == ("worker",):
            yield f"{host} has the cluster of `orchestr8 up`: to keep and grow it, name the host in --masters too"
        if host.wanted.address and host.wanted.address not in host.addresses and not host.roles:
            yield f"{host} has no address {host.wanted.address}: take one of {', '.join(host.addresses)}"
        for role in (*host.wanted.roles, *host.roles):
            name = host.name_as(role)
            section = f'[hosts."{host.wanted.login}"] of cluster.toml'
            if not HOST_NAME.fullmatch(name):
                yield f"{name!r} cannot be the name of {host}: give it another in {section}"
            elif (other := named.setdefault((role, name), host)) is not host:
                yield f"{other} and {host} are both called {name}: give one another name in {section}"


def _removed(masters: Sequence[SeenHost], cluster: ClusterState) -> Iterator[str]:
    for host in masters:
        if "master" in host.wanted.roles and host.name_as("master") not in cluster.masters:
            yield f"{host} was removed as a master; before it can be one again, type there: orchestr8 leave"


def _names_taken(missing: Sequence[tuple[SeenHost, str]], cluster: ClusterState) -> Iterator[str]:
    """Yield the names that the cluster knows at another address. At the host's own, they are its own from before."""
    for host, role in missing:
        name = host.name_as(role)
        known = cluster.members(role).get(name)
        if known is not None and known.address not in (*host.addresses, name, host.wanted.login.host):
            yield (
                f"the cluster has a {role} {name} at {known.address}, which is not {host}: choose another name, or"
                f" if that host is gone for good: orchestr8 node remove {name}"
            )


def _unfit_program(hosts: Sequence[SeenHost], program: ReleaseManifest | None) -> Iterator[str]:
    for host in hosts:
        if program is None:
            yield "this orchestr8 did not come from the one file, which the hosts get: name that with --program"
        elif host.architecture != program.architecture:
            yield f"{host} is {host.architecture}, the file is for {program.architecture}: name another with --program"


def _other_versions(cluster: ClusterState | None, program: ReleaseManifest) -> Iterator[str]:
    running = {each.version for each in cluster.masters.values() if each.is_up} if cluster else set()
    if others := sorted(running - {program.version, ""}):
        yield (
            f"the masters run {', '.join(others)} and the file is {program.version}: name their file with --program,"
            " or first: orchestr8 cluster upgrade"
        )


def _running_versions(host: SeenHost, cluster: ClusterState) -> set[str]:
    known = (cluster.members(role).get(host.name_as(role)) for role in host.roles)
    return {each.version for each in known if each is not None and each.version}


def _no_way(host: SeenHost, versions: set[str], program: ReleaseManifest) -> Iterator[str]:
    for version in sorted(versions):
        if version_order(version) < version_order(program.upgrades_from):
            yield f"{host} runs {version}, and the file needs {program.upgrades_from} or newer: take that first"
        elif version_order(version) > version_order(program.version):
            yield f"{host} runs {version}, which is newer than the file's {program.version}: take a newer file"
