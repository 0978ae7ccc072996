"""A second process that finishes or undoes a switch if the command is killed, or the host restarts.

    python -m orchestr8.cli.applications.compose.from_docker.guard PROJECT

It waits for the command's lock, and normally finds nothing to do. With systemd it is a unit, which removes itself.
"""

from __future__ import annotations

import contextlib
import math
import sys
import time
from pathlib import Path
from subprocess import DEVNULL

from orchestr8.cli.applications.compose.from_docker.journal import project_lock, read_journal
from orchestr8.cli.applications.compose.from_docker.recovery import settle
from orchestr8.cli.hosts.local import units
from orchestr8.cli.objects.workloads.compose_project import ProjectObjects
from orchestr8.cli.output.failures import Failure, reporting_errors
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.util.atomic_files import replace_file, replace_symlink, sync_directory
from orchestr8.util.programs import run_program

_RETRY_SECONDS = 3.0
_START_SECONDS = 60.0
_WANTS = units.UNIT_DIR / "multi-user.target.wants"
_UNIT = """\
[Unit]
Description=orchestr8: finish or undo an interrupted move of {project} from Docker
After=docker.service orchestr8-master.service orchestr8-worker.service

[Service]
Type=exec
ExecStart={command}
Environment=HOME=/root
Restart=on-failure
RestartSec=5

[Install]
WantedBy=multi-user.target
"""


def start_guard(project: str) -> None:
    """Call this with the project's lock. Raises Failure or OSError."""
    # With env, SELinux does not leave the program in systemd's own domain.
    command = ["/usr/bin/env", sys.executable, "-P", "-B", "-m", f"{__package__}.guard", project]
    if not units.is_systemd_running():
        run_program(["setsid", "--fork", *command], seconds=_START_SECONDS, stdout=DEVNULL, stderr=DEVNULL).check()
        return
    name, line = _unit_name(project), " ".join(map(units.quote_for_unit, command))
    replace_file(units.UNIT_DIR / name, _UNIT.format(project=project, command=line).encode())
    _WANTS.mkdir(exist_ok=True)
    replace_symlink(_WANTS / name, units.UNIT_DIR / name)
    sync_directory(_WANTS)
    units.call("systemctl", "daemon-reload")
    units.call("systemctl", "restart", name)


def _unit_name(project: str) -> str:
    return f"orchestr8-from-docker-{project}.service"


def _try_to_settle(project: str) -> bool:
    """Return whether nothing is left to do. The lock is free between attempts, so that a user can take over."""
    with project_lock(project, math.inf):
        try:
            with reporting_errors():
                if (journal := read_journal(project)) is not None and not journal.is_finished:
                    cluster = Cluster(list(map(Path, journal.kubeconfigs)), journal.context, journal.namespace)
                    with contextlib.closing(cluster):
                        settle(ProjectObjects(cluster, project), journal)
        except Failure as failure:
            failure.show()
            return False
        for directory in (_WANTS, units.UNIT_DIR):
            (directory / _unit_name(project)).unlink(missing_ok=True)
        if units.is_systemd_running():
            units.call("systemctl", "daemon-reload")
        return True


if __name__ == "__main__":
    while not _try_to_settle(sys.argv[1]):
        time.sleep(_RETRY_SECONDS)
