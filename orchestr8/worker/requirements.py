"""Refuses to start a worker on a host that can never run pods, with the command that mends it.

A Podman that only fails at the moment is no reason: the worker then starts, and reports it in the status of its node.
"""

from __future__ import annotations

from pathlib import Path

from orchestr8.doctor import facts, host_checks
from orchestr8.errors import ConfigError
from orchestr8.names import host_name
from orchestr8.problems import FAILURE


def check(*, own_podman: bool = True, cgroups: Path = facts.CGROUPS) -> None:
    """Raise ConfigError if this host can never run pods. Blocking.

    ``own_podman``: the worker starts Podman's service itself, so the program must be there; else it may just be on its
    way.
    """
    name, version = host_name(), facts.podman_version()
    podman = host_checks.podman_problem(name, version) if own_podman or version is not None else None
    for problem in (host_checks.cgroup_problem(name, facts.cgroups(cgroups)), podman):
        if problem is not None and problem.severity == FAILURE:
            raise ConfigError(problem.text())
