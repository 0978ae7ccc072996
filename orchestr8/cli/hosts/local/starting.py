"""Starting a role's systemd unit, and waiting for as long as systemd is still starting it.

On a slow host a start can exceed the unit's timeout, after which systemd retries. A unit that keeps crashing also stays
"activating" forever, so crashes are counted and end the wait early.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from shlex import quote
from typing import Literal

from orchestr8.cli.hosts.local import units
from orchestr8.cli.hosts.nodes import node_control
from orchestr8.cli.output import suggested_commands
from orchestr8.cli.output.failures import Failure
from orchestr8.upgrade.systemd import unit_of

_START_SECONDS = 3000.0
_MAX_CRASHES = 3
_PROPERTIES = ("ActiveState", "SubState", "Result", "NRestarts", "Job")


@dataclass(slots=True)
class UnitStart:
    """The state of one unit start, derived from successive outputs of `systemctl show`."""

    crashes: set[str] = field(default_factory=set)  # the restart counter at each crash

    def classify(self, shown: Mapping[str, str]) -> Literal["active", "starting", "failed"]:
        if shown["SubState"].startswith("auto-restart") and shown["Result"] not in ("timeout", "watchdog"):
            self.crashes.add(shown["NRestarts"])
        if len(self.crashes) >= _MAX_CRASHES:
            return "failed"
        if shown.get("Job") or shown["ActiveState"] in ("activating", "deactivating"):
            return "starting"
        return "active" if shown["ActiveState"] in ("active", "reloading") else "failed"


def enable(role: str, *, restart: bool) -> None:
    """Start the role now and at every boot. With ``restart``, a running role reloads its settings. Raises Failure."""
    if role == "worker":
        units.call("systemctl", "enable", "--now", "podman.socket")
    units.call("systemctl", "enable", unit_of(role))
    units.call("systemctl", "restart" if restart else "start", "--no-block", unit_of(role))
    wait_until_active(role)


def is_starting(role: str) -> bool:
    return UnitStart().classify(units.show(role, *_PROPERTIES)) == "starting"


def wait_until_active(role: str) -> None:
    """Wait until systemd reports the role as active. Raises Failure."""
    unit, start = unit_of(role), UnitStart()

    def pending() -> str:
        state = start.classify(units.show(role, *_PROPERTIES))
        if state == "failed":
            raise Failure(f"this host is set up as a {role}, but {unit} failed to start", failure_hint(role))
        return f"{unit} is starting" if state == "starting" else ""

    node_control.wait_while(pending, _START_SECONDS, failure_hint(role))


def failure_hint(role: str) -> str:
    journal = suggested_commands.as_root(f"journalctl -u {quote(unit_of(role))}")
    return f"find the cause, then repeat this command to resume: {journal}"
