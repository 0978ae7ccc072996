"""Check whether a node can hold copies of replicated volumes. Pure.

DRBD is optional, so a host without any part of it passes unless its cluster has replicated volumes.
"""

from __future__ import annotations

from collections.abc import Sequence

from orchestr8.doctor.model import CheckResult, WorkerFacts
from orchestr8.problems import Problem

_CHECK = "DRBD"
_INSTALL, _LOAD, _RESTART = "apt install drbd-utils", "modprobe drbd", "systemctl restart orchestr8-worker"


def check_drbd(name: str, worker: WorkerFacts) -> CheckResult | None:
    """Return None if the host has neither the kernel module nor the tools."""
    version = worker.drbd_version
    if version and not version.startswith("8.4."):
        remedy = f"apt remove drbd-dkms && rmmod drbd && {_LOAD} && {_RESTART}  # only if nothing else uses DRBD"
        return _failed(name, version, f"it has DRBD {version} instead of the kernel's own DRBD 8.4", remedy)
    if not worker.has_drbd_tools:
        cause = "drbd-utils is not installed"
        return _failed(name, "no tools", cause, f"{_INSTALL} && {_RESTART}") if version else None
    if not version:
        remedy = f"{_LOAD} && {_RESTART}  # if the module is not found, install Debian's standard kernel"
        return _failed(name, "no module", "the kernel module drbd is not loaded", remedy)
    return CheckResult(_CHECK, version)


def with_drbd_required(name: str, checks: Sequence[CheckResult]) -> tuple[CheckResult, ...]:
    """Return the checks of a node that does not offer replication, although its cluster has replicated volumes."""
    found = next((each for each in checks if each.name == _CHECK), None)
    if found is None:
        found = _failed(name, "none", "DRBD 8.4 is not installed", f"{_INSTALL} && {_LOAD} && {_RESTART}")
    elif not found.problems:
        found = _failed(name, "not in use", "its worker did not find DRBD when it started", _RESTART)
    return (*(each for each in checks if each.name != _CHECK), found)


def _failed(name: str, value: str, why: str, remedy: str) -> CheckResult:
    cause = f"node {name} cannot hold replicated volumes: {why}"
    problem = Problem(reason="NoDrbd", cause=cause, hurts=f"node {name}", remedy=remedy, hosts=(name,), lasting=True)
    return CheckResult(_CHECK, value, (problem,))
