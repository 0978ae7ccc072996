"""Decides the next steps of an upgrade from its record and the leader's observations. Pure.

Every host receives the release file before any host is restarted. The masters then switch one at a time, with the
leader last, followed by the workers in small batches. A host keeps the new version only if it is confirmed here. See
docs/development/design/upgrades.md.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from shlex import quote
from typing import Literal

import msgspec
from msgspec.structs import replace

from orchestr8.api.storage.redundancy import ReplicatedVolume
from orchestr8.master.upgrade.record import (
    AWAY,
    COPYING,
    DONE,
    FAILED,
    PAUSED,
    PREPARED,
    RUNNING,
    STOPPED,
    SWITCHING,
    WAITING,
    HostStep,
    Target,
    Upgrade,
)
from orchestr8.raft.core.quorum import is_majority
from orchestr8.release.manifest import is_newer
from orchestr8.upgrade.messages import MASTER, WORKER, HostReport, RootRequest

SETTLE_SECONDS = 5.0  # how long a new version must be continuously healthy
AWAY_SECONDS = 30.0  # longer than a restart; after this, the upgrade continues without the host
COPY_SECONDS = 900.0
ROLLBACK_GRACE_SECONDS = 60.0  # added to the host's own timeout, so that it can report why it failed
_COPIES_AT_ONCE = 4


class HostState(msgspec.Struct, frozen=True, kw_only=True):
    """The leader's observation of one target. Durations use the leader's monotonic clock.

    - ``healthy`` means that a master is following the log, or that a node is Ready.
    - ``report`` is None if the target did not respond or was not asked.
    - ``steady_seconds`` is how long its health and version have been unchanged.
    - ``step_seconds`` is how long its step has been in the current state.
    - ``refusal`` is the reason why it rejected the file or the request of its step.
    """

    healthy: bool = False
    report: HostReport | None = None
    steady_seconds: float = 0.0
    step_seconds: float = 0.0
    refusal: str = ""

    @property
    def is_there(self) -> bool:
        return self.healthy and self.report is not None


class Observation(msgspec.Struct, frozen=True, kw_only=True):
    """The leader's observation of the cluster: every host and replicated volume, and the feature level.

    ``announcer`` is the node with the floating address, or "".
    """

    leader: str
    leader_version: str
    voters: tuple[str, ...]
    level: int
    hosts: Mapping[Target, HostState]
    volumes: Sequence[ReplicatedVolume] = ()
    announcer: str = ""


class Copy(msgspec.Struct, frozen=True):
    """The action of copying the release file from ``source``."""

    source: Target
    version: str


class NextSteps(msgspec.Struct, frozen=True):
    """The updated record, and the actions to perform once it is stored. All actions are idempotent."""

    upgrade: Upgrade
    actions: Mapping[Target, Copy | RootRequest] = {}
    hand_over: bool = False


def decide(upgrade: Upgrade, observation: Observation) -> NextSteps:
    if upgrade.state == DONE and observation.leader_version != upgrade.version:
        return NextSteps(upgrade)  # the version was changed by other means, so leave returning hosts alone
    upgrade = _with_state(replace(upgrade, steps=_update_steps(upgrade, observation)))
    hand_over = False
    if upgrade.state == RUNNING:
        upgrade, hand_over = _start_next(replace(upgrade, message=""), observation)
    actions = {step.target: _action(upgrade, step, observation) for step in upgrade.steps if step.is_active}
    return NextSteps(upgrade, {target: each for target, each in actions.items() if each is not None}, hand_over)


def after_restore(upgrade: Upgrade) -> Upgrade:
    """Stop an upgrade whose record came from a restored backup, because its hosts may have changed since."""
    steps = tuple(HostStep(role=step.role, name=step.name) for step in upgrade.steps)
    return replace(
        upgrade, state=STOPPED, message="a backup that was created during this upgrade was restored", steps=steps
    )


def is_upgraded(upgrade: Upgrade, report: HostReport) -> bool:
    """Return whether the upgrade is complete on that host. Only a rollback lowers a version."""
    beyond = not upgrade.rollback and is_newer(report.version, upgrade.version)
    return (report.version == upgrade.version or beyond) and not report.on_trial


def level_obstacle(upgrade: Upgrade, level: int) -> str:
    """Return the reason why the masters cannot roll back to the older version, or ""."""
    if level <= upgrade.old_level:
        return ""
    older = upgrade.version if upgrade.rollback else upgrade.from_version
    return (
        f"the cluster's state now allows kinds of object that {older} does not support, so masters of that version "
        f"would be rejected; to go back, create a new cluster of that version from the backup {upgrade.backup}: "
        "orchestr8 master init --restore FILE"
    )


def quorum_obstacle(name: str, observation: Observation) -> str:
    """Return the reason why this master must not restart now, or "".

    In a cluster of one or two masters, a restart is allowed although it interrupts the quorum.
    """
    others = [each for each in observation.voters if each != name]
    missing = [each for each in others if not observation.hosts[Target(MASTER, each)].healthy]
    if not missing or is_majority(len(others) - len(missing), len(observation.voters)):
        return ""
    return (
        f"without {', '.join(missing)}, restarting another master would lose the quorum: start it, or if it is "
        f"permanently lost, run orchestr8 master remove {quote(missing[0])}"
    )


# -- updating the steps ------------------------------------------------------------------------------------


def _update_steps(upgrade: Upgrade, observation: Observation) -> tuple[HostStep, ...]:
    """Return the steps updated from the hosts' reports, dropping removed hosts and adding new ones."""
    known = {step.target: step for step in upgrade.steps}
    steps = {
        target: _advance_step(
            upgrade, known.get(target) or HostStep(role=target.role, name=target.name), observation.hosts[target]
        )
        for target in sorted(observation.hosts)
        if target in known or upgrade.state == RUNNING
    }
    for step in list(steps.values()):
        if step.state == DONE and (node := Target(WORKER, step.node)) in steps:
            steps[node] = replace(steps[node], state=DONE)
    return tuple(steps.values())


def _advance_step(upgrade: Upgrade, step: HostStep, host: HostState) -> HostStep:
    report = host.report
    if step.state in (DONE, FAILED):
        return step
    if step.is_active and (reason := _failure(upgrade, step, host)):
        return replace(step, state=FAILED, reason=reason)
    if report is None or not host.healthy:
        is_away = step.state != SWITCHING and host.steady_seconds >= AWAY_SECONDS
        return replace(step, state=AWAY) if is_away else step
    if is_upgraded(upgrade, report):
        return replace(step, state=DONE)
    if step.state == SWITCHING:
        return step
    if report.obstacle:
        return replace(step, state=FAILED, reason=f"it cannot upgrade itself: {report.obstacle}")
    if upgrade.version in report.placed:
        return replace(step, state=PREPARED)
    return step if step.state == COPYING else replace(step, state=WAITING)


def _failure(upgrade: Upgrade, step: HostStep, host: HostState) -> str:
    report = host.report
    if report is not None and report.outcome.id == step.request and report.outcome.failure:
        return report.outcome.failure
    if host.refusal:
        return host.refusal
    if step.state == COPYING and host.step_seconds > COPY_SECONDS:
        return (
            f"the file was not unpacked within {COPY_SECONDS:.0f} s: on that host, see journalctl -u orchestr8-upgrade"
        )
    if step.state == SWITCHING and host.step_seconds > upgrade.timeout_seconds + ROLLBACK_GRACE_SECONDS:
        return (
            f"it did not become healthy within {upgrade.timeout_seconds} s, and will roll back automatically: on "
            "that host, see journalctl -u orchestr8-upgrade"
        )
    return ""


def _with_state(upgrade: Upgrade) -> Upgrade:
    if failed := upgrade.having(FAILED):
        return replace(upgrade, state=STOPPED, message="; ".join(f"{step.target}: {step.reason}" for step in failed))
    if not upgrade.having(WAITING, COPYING, PREPARED, SWITCHING):
        return replace(upgrade, state=DONE, message="", pause_after="")
    if upgrade.state == DONE:  # a host has returned
        return replace(upgrade, state=RUNNING)
    if upgrade.state == RUNNING and any(step.name == upgrade.pause_after for step in upgrade.having(DONE)):
        return replace(upgrade, state=PAUSED, message="", pause_after="")
    return upgrade


# -- starting steps ----------------------------------------------------------------------------------------


def _start_next(upgrade: Upgrade, observation: Observation) -> tuple[Upgrade, bool]:
    """Return the upgrade with the next steps started, and whether the leader must transfer leadership."""
    due = upgrade.having(WAITING, COPYING) or upgrade.having(PREPARED, SWITCHING)
    role = due[0].role  # masters sort first
    active = upgrade.having(COPYING, SWITCHING)
    if any(step.role != role for step in active):
        return upgrade, False  # the two roles of one host must not be upgraded concurrently
    ready = [
        step for step in due if step.role == role and not step.is_active and observation.hosts[step.target].is_there
    ]
    if not ready:
        unavailable = ", ".join(str(step.target) for step in due if step.role == role)
        return (upgrade if active else replace(upgrade, message=f"waiting for {unavailable}")), False
    if ready[0].state == WAITING:
        if not any(_sources(upgrade, observation)):
            return replace(upgrade, message="waiting for a master that has the file"), False
        return _start_steps(upgrade, ready[: max(0, _COPIES_AT_ONCE - len(active))], COPYING), False
    if active:
        return upgrade, False  # wait for the whole batch, because a slow host may be about to fail
    if role == WORKER:
        if obstacle := _replication_obstacle(upgrade, ready[0].name, observation):
            return replace(upgrade, message=obstacle), False
        return _start_steps(upgrade, _next_workers(upgrade, ready, observation), SWITCHING), False
    return _next_master(upgrade, ready, observation)


def _next_master(upgrade: Upgrade, ready: list[HostStep], observation: Observation) -> tuple[Upgrade, bool]:
    if upgrade.rollback and (obstacle := level_obstacle(upgrade, observation.level)):
        return replace(upgrade, state=STOPPED, message=obstacle), False
    step = min(ready, key=lambda each: each.name == observation.leader)
    node = _colocated_node(step, observation)
    if obstacle := quorum_obstacle(step.name, observation) or _replication_obstacle(upgrade, node, observation):
        return replace(upgrade, message=obstacle), False
    if step.name == observation.leader and len(observation.voters) > 1:
        is_last = [each for each in upgrade.having(PREPARED) if each.role == MASTER] == [step]
        return upgrade, is_last
    return _start_steps(upgrade, [replace(step, node=node)], SWITCHING), False


def _replication_obstacle(upgrade: Upgrade, node: str, observation: Observation) -> str:
    """Return why the node must wait for a volume that depends on it or has a copy on an upgraded node, or "".

    A rollback never waits, because the new version may be the reason why a volume is not Protected.
    """
    if upgrade.ignore_replication or upgrade.rollback:
        return ""
    upgraded = {step.name for step in upgrade.having(DONE) if step.role == WORKER}
    awaited = [
        each
        for each in observation.volumes
        if each.depends_on(node) or not (each.is_protected or upgraded.isdisjoint(each.record.nodes))
    ]
    if not awaited:
        return ""
    others = f" and {len(awaited) - 1} more" if awaited[1:] else ""
    return (
        f"waiting for volume {awaited[0].label} ({awaited[0].status.state}){others} to be Protected: to continue "
        "anyway, run orchestr8 upgrade --resume --ignore-replication"
    )


def _colocated_node(step: HostStep, observation: Observation) -> str:
    """Return the healthy worker on a master's host, which must also be healthy after the switch, or ""."""
    own = observation.hosts[step.target].report
    for target, host in observation.hosts.items():
        if target.role == WORKER and host.healthy and own and host.report and host.report.host == own.host:
            return target.name
    return ""


def _next_workers(upgrade: Upgrade, ready: list[HostStep], observation: Observation) -> list[HostStep]:
    """Return the next batch of workers: a single canary until one has succeeded, and none after ``pause_after``.

    A batch ends before a worker that must wait for a volume, or that shares a volume with an earlier worker. The
    node with the floating address restarts alone, so that the address does not move to a worker that is about to stop.
    """
    has_succeeded = any(step.role == WORKER and step.request for step in upgrade.having(DONE))
    chosen: list[HostStep] = []
    for step in ready[: upgrade.workers_at_once if has_succeeded else 1]:
        peers = {each.record.peer_of(step.name) for each in observation.volumes if step.name in each.record.nodes}
        if any(each.name in peers for each in chosen) or _replication_obstacle(upgrade, step.name, observation):
            break
        if chosen and observation.announcer in (chosen[0].name, step.name):
            break
        chosen.append(step)
        if step.name == upgrade.pause_after:
            break
    return chosen


def _start_steps(upgrade: Upgrade, chosen: list[HostStep], state: str) -> Upgrade:
    started = {
        step.target: replace(step, state=state, request=f"{upgrade.id}-{number}")
        for number, step in enumerate(chosen, upgrade.requests + 1)
    }
    steps = tuple(started.get(step.target, step) for step in upgrade.steps)
    return replace(upgrade, steps=steps, requests=upgrade.requests + len(started))


# -- actions for hosts -------------------------------------------------------------------------------------


def _action(upgrade: Upgrade, step: HostStep, observation: Observation) -> Copy | RootRequest | None:
    def request(action: Literal["prepare", "switch", "confirm"]) -> RootRequest:
        return RootRequest(step.request, action, upgrade.version, upgrade.timeout_seconds)

    report = observation.hosts[step.target].report
    if report is None:
        return None
    if report.outcome.id == step.request:
        return request("confirm") if step.state == SWITCHING and _has_settled(upgrade, step, observation) else None
    if step.state == SWITCHING:
        is_safe = step.role == WORKER or not quorum_obstacle(step.name, observation)
        return request("switch") if is_safe and not report.on_trial else None
    if report.received == upgrade.version:
        return request("prepare")
    return next((Copy(source, upgrade.version) for source in _sources(upgrade, observation)), None)


def _has_settled(upgrade: Upgrade, step: HostStep, observation: Observation) -> bool:
    hosts = [
        observation.hosts[target] for target in (step.target, Target(WORKER, step.node)) if target in observation.hosts
    ]
    return all(
        host.healthy
        and host.report is not None
        and host.report.version == upgrade.version
        and host.steady_seconds >= SETTLE_SECONDS
        for host in hosts
    )


def _sources(upgrade: Upgrade, observation: Observation) -> Iterator[Target]:
    """Yield the masters that have the file, the leader first."""
    for target in sorted(observation.hosts, key=lambda each: each.name != observation.leader):
        report = observation.hosts[target].report
        if target.role == MASTER and report is not None and report.has_file(upgrade.version):
            yield target
