"""Check this host for its roles: the one function that `doctor`, `install`, `join` and `upgrade` call. Blocking."""

from __future__ import annotations

from orchestr8.config import MasterSection, WorkerSection
from orchestr8.doctor import facts, host_checks
from orchestr8.doctor.model import CheckResult


def check_host(
    name: str, *, master: MasterSection | None = None, worker: WorkerSection | None = None, running: bool = False
) -> list[CheckResult]:
    """Return the checks for the roles whose settings are given. It takes a second or two and changes nothing.

    ``running``: the roles were started, so what they bring about themselves is checked too.
    """
    return host_checks.judge(facts.gather(name, master, worker, running=running))
