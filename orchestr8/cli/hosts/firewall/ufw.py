"""Our application profiles and rules in ufw. The functions raise Failure and OSError.

ufw keeps a rule for a profile apart from the administrator's own rules for the same ports. The worker itself lets pod
traffic pass ufw's chains. Source: ufw(8), APPLICATION INTEGRATION.
"""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from pathlib import Path

from orchestr8.cli.hosts.firewall.services import NAMES, FirewallService
from orchestr8.cli.hosts.local.units import call
from orchestr8.util.atomic_files import replace_file

DIRECTORY = Path("/etc/ufw/applications.d")
_PROGRAM = "/usr/sbin/ufw"


def opened() -> set[str]:
    """Return the profiles that have a rule, which the administrator may have limited to some addresses."""
    return set(call(_PROGRAM, "show", "added").split()).intersection(NAMES)


def add(services: Sequence[FirewallService]) -> None:
    for service in services:
        replace_file(DIRECTORY / service.name, profile(service).encode())
        call(_PROGRAM, "allow", service.name)


def remove() -> list[str]:
    """Remove our rules and profiles, and return their names."""
    present = [name for name in NAMES if (DIRECTORY / name).exists()]
    for name in present:
        if shutil.which(_PROGRAM):
            call(_PROGRAM, "delete", "allow", name)
        (DIRECTORY / name).unlink()
    return present


def profile(service: FirewallService) -> str:
    ports = "|".join(f"{port}/{protocol}" for port, protocol in service.ports)
    return f"[{service.name}]\ntitle={service.name}\ndescription={service.purpose}\nports={ports}\n"
