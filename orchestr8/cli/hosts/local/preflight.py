"""Preflight checks of this host, and printing of the problems that checks find."""

from __future__ import annotations

import os
from collections.abc import Collection
from pathlib import Path

import click

from orchestr8.cli.hosts.local import units
from orchestr8.cli.output.failures import CHECK_FAILED, Failure
from orchestr8.cli.output.printing import format_count
from orchestr8.cli.output.problem_list import print_problems
from orchestr8.config import MasterSection, WorkerSection
from orchestr8.distributions.host import own_system
from orchestr8.doctor.host import check_host
from orchestr8.doctor.model import problems_of
from orchestr8.doctor.system import describe_too_old
from orchestr8.problems import FAILURE
from orchestr8.util.names import host_name


def require_supported_system(roles: Collection[str], data_dir: Path | None = None) -> None:
    """Raise Failure with exit code 11 if the release is too old for a new worker. An existing one may be upgraded."""
    system = own_system()
    if "worker" not in roles or not system.is_too_old:
        return
    if not os.path.lexists(Path(data_dir or WorkerSection().data_dir, "pki")) and "worker" not in units.active_roles():
        cause, remedy = describe_too_old(system)
        raise Failure(cause, f"{remedy}, or use it only as a master", CHECK_FAILED)


def run_preflight_checks(roles: Collection[str], *, name: str = "", data_dir: Path | None = None) -> None:
    """Check whether this host can run the given roles, and print the result to stderr.

    Raises Failure with exit code 11 if a check fails. Warnings do not stop the command.
    """
    master = MasterSection(data_dir=str(data_dir)) if data_dir else MasterSection()
    worker = WorkerSection(data_dir=str(data_dir)) if data_dir else WorkerSection()
    checks = check_host(
        name or host_name(), master=master if "master" in roles else None, worker=worker if "worker" in roles else None
    )
    problems = problems_of(checks)
    print_problems(problems)
    if any(each.severity == FAILURE for each in problems):
        raise Failure(
            f"this host does not meet the requirements for a {' and '.join(roles)}",
            "fix the failures above",
            CHECK_FAILED,
        )
    passed = sum(not each.problems for each in checks)
    click.echo(f"checked this host: {format_count(passed, 'check')} passed", err=True)
