"""Root's part of the reboot of a master without a worker, which orchestr8-reboot.service runs.

The master is unprivileged and its request is not trusted. It can only choose when a pending update takes effect.
"""

from __future__ import annotations

import platform
from pathlib import Path

from orchestr8.cli.hosts.local import units
from orchestr8.cli.output.failures import CHECK_FAILED, Failure
from orchestr8.distributions.updates import reboot_reason_from_files
from orchestr8.upgrade.paths import UpgradePaths


def reboot_if_required(root: Path, paths: UpgradePaths) -> str:
    """Start the reboot, and return its reason. Raises Failure."""
    if not (reason := reboot_reason_from_files(platform.release(), root)):
        refusal = "no update requires it"
    elif "worker" in units.active_roles():
        refusal = "it runs a worker, whose node must be drained first"
    elif paths.known_good.is_symlink():
        refusal = "an upgrade is in progress"
    else:
        units.call("systemctl", "reboot")
        return reason
    raise Failure(f"not rebooting this host, because {refusal}", "orchestr8 status", CHECK_FAILED)
