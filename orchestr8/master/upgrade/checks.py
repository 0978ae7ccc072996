"""Preflight checks that find obstacles to an upgrade or rollback before anything is changed. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable

from msgspec.structs import replace

from orchestr8.master.upgrade.decide import Observation, is_upgraded, level_obstacle, quorum_obstacle
from orchestr8.master.upgrade.record import AWAY, DONE, WAITING, HostStep, Upgrade
from orchestr8.release.manifest import ReleaseManifest, build_time, is_newer, version_order
from orchestr8.upgrade.compatibility import path_obstacle
from orchestr8.upgrade.messages import MASTER, HostReport

_MB = 1_000_000
_SPARE_BYTES = 200 * _MB  # headroom for the store and the pods, which keep writing


def with_steps(upgrade: Upgrade, observation: Observation) -> Upgrade:
    """Return the upgrade with one step for every master and node, each in its host's current state."""

    def state(report: HostReport | None, is_there: bool) -> str:
        if report is not None and is_upgraded(upgrade, report):
            return DONE
        return WAITING if is_there else AWAY

    hosts = sorted(observation.hosts.items())
    steps = (HostStep(role=role, name=name, state=state(host.report, host.is_there)) for (role, name), host in hosts)
    return replace(upgrade, steps=tuple(steps))


def oldest_version(observation: Observation) -> str:
    """Return the oldest version that any responding host is running."""
    versions = [host.report.version for host in observation.hosts.values() if host.report is not None]
    return min(versions or [observation.leader_version], key=lambda each: (version_order(each), build_time(each)))


def by_hand(observation: Observation) -> list[str]:
    """Return the hosts that cannot upgrade themselves."""
    return sorted({target.name for target, host in observation.hosts.items() if host.report and host.report.obstacle})


def by_hand_obstacles(observation: Observation) -> list[str]:
    return _group_by_obstacle(observation, lambda report: report.obstacle and _cannot_upgrade_message(report))


def upgrade_obstacles(upgrade: Upgrade, observation: Observation, manifest: ReleaseManifest) -> list[str]:
    """Return the reasons why the release cannot be rolled out, each with the affected hosts."""

    def obstacle(report: HostReport) -> str:
        if report.version == upgrade.version:
            return ""
        if report.obstacle:
            return _cannot_upgrade_message(report)
        if report.architecture != manifest.architecture:
            return f"the file is for {manifest.architecture}, not {report.architecture}: {_USE_SSH}"
        return path_obstacle(report.version, manifest) or _disk_space_obstacle(report, manifest)

    return [*_group_by_obstacle(observation, obstacle), *_common_obstacles(upgrade, observation)]


def continuing_obstacles(upgrade: Upgrade, observation: Observation) -> list[str]:
    """Return the reasons why a rollback cannot start, or an upgrade or rollback cannot be resumed."""

    def obstacle(report: HostReport) -> str:
        if is_upgraded(upgrade, report):
            return ""
        if report.obstacle:
            return _cannot_upgrade_message(report)
        is_downgrade = is_newer(report.version, upgrade.version)
        if is_downgrade and upgrade.version not in report.placed:
            return f"{upgrade.version} is not installed on the host: run `install` there with that version's binary"
        return ""

    obstacles = _group_by_obstacle(observation, obstacle)
    masters_change = any(step.role == MASTER for step in upgrade.having(WAITING))
    if upgrade.rollback and masters_change and (level_reason := level_obstacle(upgrade, observation.level)):
        obstacles.append(level_reason)
    reports = [host.report for target, host in observation.hosts.items() if target.role == MASTER and host.report]
    if not upgrade.rollback and not any(report.has_file(upgrade.version) for report in reports):
        obstacles.append(f"no master has the binary of {upgrade.version} any more: run orchestr8 upgrade FILE")
    return [*obstacles, *_common_obstacles(upgrade, observation)]


_USE_SSH = "use `orchestr8 cluster upgrade-over-ssh`"


def _cannot_upgrade_message(report: HostReport) -> str:
    return f"cannot upgrade itself because {report.obstacle}: {_USE_SSH}"


def _disk_space_obstacle(report: HostReport, manifest: ReleaseManifest) -> str:
    copies = 1 if report.received == manifest.version else 2  # the received file, and its copy in the tree
    needed_bytes = manifest.tree_bytes + copies * manifest.archive_bytes + _SPARE_BYTES
    if manifest.version in report.placed or report.free_bytes >= needed_bytes:
        return ""
    return (
        f"the disk has {report.free_bytes // _MB} MB free, but {needed_bytes // _MB + 1} MB are needed: free some "
        "space in /var/lib/orchestr8 and /usr/local/lib"
    )


def _common_obstacles(upgrade: Upgrade, observation: Observation) -> list[str]:
    waiting = upgrade.having(WAITING)
    obstacles = [quorum_obstacle(step.name, observation) for step in waiting if step.role == MASTER]
    obstacles += _group_by_obstacle(
        observation,
        lambda report: "a version is still on trial: wait until it is confirmed or rolled back" * report.on_trial,
    )
    names = dict.fromkeys(step.name for step in waiting)
    if upgrade.pause_after and names and upgrade.pause_after not in names:
        obstacles.append(
            f"--pause-after {upgrade.pause_after}: specify one of the hosts that will change: {', '.join(names)}"
        )
    return list(dict.fromkeys(filter(None, obstacles)))


def _group_by_obstacle(observation: Observation, obstacle: Callable[[HostReport], str]) -> list[str]:
    """Return one line per obstacle, listing all hosts that have it."""
    hosts: dict[str, set[str]] = defaultdict(set)
    for target, host in sorted(observation.hosts.items()):
        if host.report is not None and (found := obstacle(host.report)):
            hosts[found].add(target.name)
    return [f"{', '.join(sorted(names))}: {found}" for found, names in hosts.items()]
