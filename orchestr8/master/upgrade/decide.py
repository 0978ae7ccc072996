"""Decide the next steps of an upgrade from its record and from what the leader sees. Pure.

Every host gets the file before any is restarted. Then masters switch one at a time, the leader last, then workers a few
at a time. A host keeps the new version only when it is confirmed here; see docs/development/design/upgrades.md.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Literal

import msgspec
from msgspec.structs import replace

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
from orchestr8.release.manifest import version_order
from orchestr8.upgrade.messages import MASTER, WORKER, HostReport, RootRequest

SETTLE_SECONDS = 5.0  # a new version must be healthy for so long without a break
AWAY_SECONDS = 30.0  # longer than a restart; then the others go on without that host
COPY_SECONDS = 900.0
PUT_BACK_SECONDS = 60.0  # beyond the host's own time, so that it can say why it failed
_COPIES_AT_ONCE = 4


class HostState(msgspec.Struct, frozen=True, kw_only=True):
    """Holds what the leader sees of one target. Durations are the leader's own, so no wall clock is trusted.

    ``healthy``: a master follows the log, a node is Ready. ``report`` is None if it does not answer or was not asked.
    ``steady_seconds``: for how long these two and its version have been so. ``step_seconds``: for how long its step has
    been in its state. ``refusal``: why it did not take the file or the request of its step.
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
    """Holds what the leader sees of the cluster: every master and node, and the state's feature level."""

    leader: str
    leader_version: str
    voters: tuple[str, ...]
    level: int
    hosts: Mapping[Target, HostState]


class Copy(msgspec.Struct, frozen=True):
    """Asks for the file to be copied from ``source``."""

    source: Target
    version: str


class NextSteps(msgspec.Struct, frozen=True):
    """Holds the record, and what is to be done once it is stored. All of it may be done twice without harm."""

    upgrade: Upgrade
    actions: Mapping[Target, Copy | RootRequest] = {}
    hand_over: bool = False


def decide(upgrade: Upgrade, seen: Observation) -> NextSteps:
    if upgrade.state == DONE and seen.leader_version != upgrade.version:
        return NextSteps(upgrade)  # the cluster got another version by other means: those who return keep theirs
    upgrade = _with_state(replace(upgrade, steps=_steps(upgrade, seen)))
    hand_over = False
    if upgrade.state == RUNNING:
        upgrade, hand_over = _start_next(replace(upgrade, message=""), seen)
    actions = {step.target: _action(upgrade, step, seen) for step in upgrade.steps if step.is_active}
    return NextSteps(upgrade, {target: each for target, each in actions.items() if each is not None}, hand_over)


def after_restore(upgrade: Upgrade) -> Upgrade:
    """Return an upgrade that a restored backup has brought back, stopped: its hosts may have been put back since."""
    steps = tuple(HostStep(role=step.role, name=step.name) for step in upgrade.steps)
    return replace(upgrade, state=STOPPED, message="a backup from the middle of it was restored", steps=steps)


def has_arrived(upgrade: Upgrade, report: HostReport) -> bool:
    """Tell whether the upgrade has nothing more to do on that host. Only a rollback lowers a version."""
    beyond = not upgrade.rollback and version_order(report.version) > version_order(upgrade.version)
    return (report.version == upgrade.version or beyond) and not report.on_trial


def level_obstacle(upgrade: Upgrade, level: int) -> str:
    """Return why masters cannot go back to the older version, or ""."""
    if level <= upgrade.old_level:
        return ""
    older = upgrade.version if upgrade.rollback else upgrade.from_version
    return (
        f"the cluster's state is open to kinds of object that {older} does not know, so its masters would be kept out;"
        f" the way back is a new cluster of that version from the backup {upgrade.backup}: orchestr8 master init"
        " --restore"
    )


def quorum_obstacle(name: str, seen: Observation) -> str:
    """Return why this master must not restart now, or "". One or two masters restart although that costs the quorum."""
    others = [each for each in seen.voters if each != name]
    missing = [each for each in others if not seen.hosts[Target(MASTER, each)].healthy]
    if not missing or is_majority(len(others) - len(missing), len(seen.voters)):
        return ""
    return (
        f"without {', '.join(missing)}, a restart of another master would cost the quorum: start it, or if it is lost"
        f" for good, orchestr8 master remove {missing[0]}"
    )


# -- what has happened -------------------------------------------------------------------------------------


def _steps(upgrade: Upgrade, seen: Observation) -> tuple[HostStep, ...]:
    """Return the steps as the hosts show them, without hosts that were removed and with those that have joined."""
    known = {step.target: step for step in upgrade.steps}
    steps = {
        target: _advanced(
            upgrade, known.get(target) or HostStep(role=target.role, name=target.name), seen.hosts[target]
        )
        for target in sorted(seen.hosts)
        if target in known or upgrade.state == RUNNING
    }
    for step in list(steps.values()):
        if step.state == DONE and (node := Target(WORKER, step.node)) in steps:
            steps[node] = replace(steps[node], state=DONE)
    return tuple(steps.values())


def _advanced(upgrade: Upgrade, step: HostStep, host: HostState) -> HostStep:
    report = host.report
    if step.state in (DONE, FAILED):
        return step
    if step.is_active and (reason := _failure(upgrade, step, host)):
        return replace(step, state=FAILED, reason=reason)
    if report is None or not host.healthy:
        is_away = step.state != SWITCHING and host.steady_seconds >= AWAY_SECONDS
        return replace(step, state=AWAY) if is_away else step
    if has_arrived(upgrade, report):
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
        return f"the file was not unpacked within {COPY_SECONDS:.0f} s: there, journalctl -u orchestr8-upgrade"
    if step.state == SWITCHING and host.step_seconds > upgrade.timeout_seconds + PUT_BACK_SECONDS:
        return (
            f"it has not come back healthy within {upgrade.timeout_seconds} s, and puts the old version back by itself:"
            " there, journalctl -u orchestr8-upgrade"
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


# -- what begins now ---------------------------------------------------------------------------------------


def _start_next(upgrade: Upgrade, seen: Observation) -> tuple[Upgrade, bool]:
    """Return the upgrade with the steps that begin now, and whether the leader is to hand over."""
    due = upgrade.having(WAITING, COPYING) or upgrade.having(PREPARED, SWITCHING)
    role = due[0].role  # masters sort first
    active = upgrade.having(COPYING, SWITCHING)
    if any(step.role != role for step in active):
        return upgrade, False  # the two roles of one host must not be at work together
    ready = [step for step in due if step.role == role and not step.is_active and seen.hosts[step.target].is_there]
    if not ready:
        silent = ", ".join(str(step.target) for step in due if step.role == role)
        return (upgrade if active else replace(upgrade, message=f"waiting for {silent}")), False
    if ready[0].state == WAITING:
        if not any(_sources(upgrade, seen)):
            return replace(upgrade, message="waiting for a master that has the file"), False
        return _begin(upgrade, ready[: max(0, _COPIES_AT_ONCE - len(active))], COPYING), False
    if active:
        return upgrade, False  # one that is slow may be about to fail
    if role == WORKER:
        return _begin(upgrade, _next_workers(upgrade, ready), SWITCHING), False
    return _next_master(upgrade, ready, seen)


def _next_master(upgrade: Upgrade, ready: list[HostStep], seen: Observation) -> tuple[Upgrade, bool]:
    if upgrade.rollback and (obstacle := level_obstacle(upgrade, seen.level)):
        return replace(upgrade, state=STOPPED, message=obstacle), False
    step = min(ready, key=lambda each: each.name == seen.leader)
    if obstacle := quorum_obstacle(step.name, seen):
        return replace(upgrade, message=obstacle), False
    if step.name == seen.leader and len(seen.voters) > 1:
        is_last = [each for each in upgrade.having(PREPARED) if each.role == MASTER] == [step]
        return upgrade, is_last
    return _begin(upgrade, [replace(step, node=_node_beside(step, seen))], SWITCHING), False


def _node_beside(step: HostStep, seen: Observation) -> str:
    """Return the healthy worker on a master's host, which has to be healthy afterwards too; or ""."""
    own = seen.hosts[step.target].report
    for target, host in seen.hosts.items():
        if target.role == WORKER and host.healthy and own and host.report and host.report.host == own.host:
            return target.name
    return ""


def _next_workers(upgrade: Upgrade, ready: list[HostStep]) -> list[HostStep]:
    """Return the workers that switch now: one alone until one has succeeded, and none behind ``pause_after``."""
    has_succeeded = any(step.role == WORKER and step.request for step in upgrade.having(DONE))
    chosen = ready[: upgrade.workers_at_once if has_succeeded else 1]
    names = [step.name for step in chosen]
    return chosen[: names.index(upgrade.pause_after) + 1] if upgrade.pause_after in names else chosen


def _begin(upgrade: Upgrade, chosen: list[HostStep], state: str) -> Upgrade:
    begun = {
        step.target: replace(step, state=state, request=f"{upgrade.id}-{number}")
        for number, step in enumerate(chosen, upgrade.requests + 1)
    }
    steps = tuple(begun.get(step.target, step) for step in upgrade.steps)
    return replace(upgrade, steps=steps, requests=upgrade.requests + len(begun))


# -- what hosts are told -----------------------------------------------------------------------------------


def _action(upgrade: Upgrade, step: HostStep, seen: Observation) -> Copy | RootRequest | None:
    def request(action: Literal["prepare", "switch", "confirm"]) -> RootRequest:
        return RootRequest(step.request, action, upgrade.version, upgrade.timeout_seconds)

    report = seen.hosts[step.target].report
    if report is None:
        return None
    if report.outcome.id == step.request:
        return request("confirm") if step.state == SWITCHING and _has_settled(upgrade, step, seen) else None
    if step.state == SWITCHING:
        is_safe = step.role == WORKER or not quorum_obstacle(step.name, seen)
        return request("switch") if is_safe and not report.on_trial else None
    if report.received == upgrade.version:
        return request("prepare")
    return next((Copy(source, upgrade.version) for source in _sources(upgrade, seen)), None)


def _has_settled(upgrade: Upgrade, step: HostStep, seen: Observation) -> bool:
    hosts = [seen.hosts[target] for target in (step.target, Target(WORKER, step.node)) if target in seen.hosts]
    return all(
        host.healthy
        and host.report is not None
        and host.report.version == upgrade.version
        and host.steady_seconds >= SETTLE_SECONDS
        for host in hosts
    )


def _sources(upgrade: Upgrade, seen: Observation) -> Iterator[Target]:
    """Yield the masters that have the file, the leader first."""
    for target in sorted(seen.hosts, key=lambda each: each.name != seen.leader):
        report = seen.hosts[target].report
        if target.role == MASTER and report is not None and report.has_file(upgrade.version):
            yield target
