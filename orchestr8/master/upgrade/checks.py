"""Find what speaks against an upgrade or a rollback, before anything is changed. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable

from msgspec.structs import replace

from orchestr8.master.upgrade.decide import Observation, has_arrived, level_obstacle, quorum_obstacle
from orchestr8.master.upgrade.record import AWAY, DONE, WAITING, HostStep, Upgrade
from orchestr8.release.manifest import ReleaseManifest, version_order
from orchestr8.upgrade.messages import MASTER, HostReport
from orchestr8.upgrade.path import path_obstacle

_MB = 1_000_000
_SPARE_BYTES = 200 * _MB  # for the store and the pods, which go on writing


def with_steps(upgrade: Upgrade, seen: Observation) -> Upgrade:
    """Return the upgrade with a step for every master and node, in the state that its host is in now."""

    def state(report: HostReport | None, is_there: bool) -> str:
        if report is not None and has_arrived(upgrade, report):
            return DONE
        return WAITING if is_there else AWAY

    hosts = sorted(seen.hosts.items())
    steps = (HostStep(role=role, name=name, state=state(host.report, host.is_there)) for (role, name), host in hosts)
    return replace(upgrade, steps=tuple(steps))


def oldest_version(seen: Observation) -> str:
    """Return the oldest version that a host runs which can be asked."""
    versions = [host.report.version for host in seen.hosts.values() if host.report is not None and host.report.version]
    return min(versions or [seen.leader_version], key=version_order)


def by_hand(seen: Observation) -> list[str]:
    """Return the hosts that cannot upgrade themselves."""
    return sorted({target.name for target, host in seen.hosts.items() if host.report and host.report.obstacle})


def by_hand_obstacles(seen: Observation) -> list[str]:
    return _grouped(seen, lambda report: report.obstacle and _cannot(report))


def upgrade_obstacles(upgrade: Upgrade, seen: Observation, manifest: ReleaseManifest) -> list[str]:
    """Return why the release cannot be rolled out, each with the hosts that it is about."""

    def obstacle(report: HostReport) -> str:
        if report.version == upgrade.version:
            return ""
        if report.obstacle:
            return _cannot(report)
        if report.architecture != manifest.architecture:
            return f"the file is for {manifest.architecture}, not {report.architecture}: {_BY_SSH}"
        return path_obstacle(report.version, manifest) or _room_obstacle(report, manifest)

    return [*_grouped(seen, obstacle), *_common_obstacles(upgrade, seen)]


def continuing_obstacles(upgrade: Upgrade, seen: Observation) -> list[str]:
    """Return why a rollback cannot begin, or an upgrade or rollback cannot go on."""

    def obstacle(report: HostReport) -> str:
        if has_arrived(upgrade, report):
            return ""
        if report.obstacle:
            return _cannot(report)
        is_lowered = version_order(report.version) > version_order(upgrade.version)
        if is_lowered and upgrade.version not in report.placed:
            return f"{upgrade.version} is not on the host: there, run `install` of that version's file"
        return ""

    obstacles = _grouped(seen, obstacle)
    masters_change = any(step.role == MASTER for step in upgrade.having(WAITING))
    if upgrade.rollback and masters_change and (too_late := level_obstacle(upgrade, seen.level)):
        obstacles.append(too_late)
    reports = [host.report for target, host in seen.hosts.items() if target.role == MASTER and host.report]
    if not upgrade.rollback and not any(report.has_file(upgrade.version) for report in reports):
        obstacles.append(f"no master has the file of {upgrade.version} any more: orchestr8 upgrade FILE")
    return [*obstacles, *_common_obstacles(upgrade, seen)]


_BY_SSH = "`orchestr8 cluster upgrade` does it by ssh"


def _cannot(report: HostReport) -> str:
    return f"cannot upgrade itself, as {report.obstacle}: {_BY_SSH}"


def _room_obstacle(report: HostReport, manifest: ReleaseManifest) -> str:
    copies = 1 if report.received == manifest.version else 2  # as it is received, and in its tree
    needed_bytes = manifest.tree_bytes + copies * manifest.archive_bytes + _SPARE_BYTES
    if manifest.version in report.placed or report.free_bytes >= needed_bytes:
        return ""
    return (
        f"the disk has {report.free_bytes // _MB} MB free, and {needed_bytes // _MB + 1} MB are needed: make room for"
        " /var/lib/orchestr8 and /usr/local/lib"
    )


def _common_obstacles(upgrade: Upgrade, seen: Observation) -> list[str]:
    waiting = upgrade.having(WAITING)
    obstacles = [quorum_obstacle(step.name, seen) for step in waiting if step.role == MASTER]
    obstacles += _grouped(seen, lambda report: "a version is still on trial: wait for its end" * report.on_trial)
    names = dict.fromkeys(step.name for step in waiting)
    if upgrade.pause_after and names and upgrade.pause_after not in names:
        obstacles.append(f"--pause-after {upgrade.pause_after}: give one of the hosts that change: {', '.join(names)}")
    return list(dict.fromkeys(filter(None, obstacles)))


def _grouped(seen: Observation, obstacle: Callable[[HostReport], str]) -> list[str]:
    """Return one line for each obstacle, with all hosts that have it."""
    hosts: dict[str, set[str]] = defaultdict(set)
    for target, host in sorted(seen.hosts.items()):
        if host.report is not None and (found := obstacle(host.report)):
            hosts[found].add(target.name)
    return [f"{', '.join(sorted(names))}: {found}" for found, names in hosts.items()]
