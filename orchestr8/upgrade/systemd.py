"""Restart the roles of this host through systemd, and notice when one of them ends. Blocking."""

from __future__ import annotations

import subprocess

from orchestr8.errors import Conflict
from orchestr8.release import versions

_COMMAND_SECONDS = 90.0
_LINE_CHARACTERS = 300


class SystemdServices:
    """Does what switch.Services describes."""

    def __init__(self) -> None:
        self._started: dict[str, str] = {}  # the process of each role after its restart

    def is_wanted(self, role: str) -> bool:
        return _shown(role, "ActiveState") not in ("inactive", "failed")

    def place_units(self) -> None:
        """Have the version that is in use now write its own units."""
        _run(str(versions.COMMAND), "upgrade", "--place-units")

    def restart(self, role: str, seconds: float) -> None:
        try:
            _run("systemctl", "restart", unit_of(role), seconds=seconds)
        except Conflict as error:
            raise Conflict(f"{unit_of(role)} did not start{_last_words(role)}") from error
        self._started[role] = _shown(role, "MainPID")

    def check_still_runs(self, role: str) -> None:
        if _shown(role, "MainPID") != self._started[role]:
            raise Conflict(f"{unit_of(role)} ended soon after its start (journalctl -u {unit_of(role)})")


def unit_of(role: str) -> str:
    return f"orchestr8-{role}.service"


def _shown(role: str, name: str) -> str:
    return _run("systemctl", "show", "--value", f"--property={name}", unit_of(role))


def _last_words(role: str) -> str:
    """Return the last line that the role has logged, in brackets, or else the command that shows it."""
    try:
        _run("journalctl", "--sync")
        line = _run(
            "journalctl", "--quiet", "--output=cat", "--lines=1", f"--unit={unit_of(role)}", "--identifier=orchestr8"
        )
    except Conflict:
        line = ""
    return f" ({line[-_LINE_CHARACTERS:] or f'journalctl -u {unit_of(role)}'})"


def _run(*command: str, seconds: float = _COMMAND_SECONDS) -> str:
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=seconds, check=False)
    except subprocess.TimeoutExpired as error:
        raise Conflict(f"`{' '.join(command)}` has not ended within {seconds:.0f} s") from error
    except OSError as error:
        raise Conflict(f"{command[0]} does not start: {error.strerror}") from error
    if done.returncode:
        said = done.stderr.decode(errors="replace").strip()[-_LINE_CHARACTERS:]
        raise Conflict(f"`{' '.join(command)}` has failed: {said}")
    return done.stdout.decode(errors="replace").strip()
