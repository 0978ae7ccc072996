"""Restarts this host's roles through systemd, and detects when one of them exits. Blocking."""

from __future__ import annotations

from orchestr8.errors import Conflict
from orchestr8.release import versions
from orchestr8.util.programs import ProgramTimeout, run_program

_COMMAND_SECONDS = 90.0
_LINE_CHARACTERS = 300


class SystemdServices:
    """The systemd implementation of switch.Services."""

    def __init__(self) -> None:
        self._started: dict[str, str] = {}  # main pid of each role after its restart

    def is_wanted(self, role: str) -> bool:
        return _unit_property(role, "ActiveState") not in ("inactive", "failed")

    def place_units(self) -> None:
        """Let the now active version install its own unit files."""
        _run(str(versions.COMMAND), "upgrade", "--place-units")

    def restart(self, role: str, seconds: float) -> None:
        try:
            _run("systemctl", "restart", unit_of(role), seconds=seconds)
        except Conflict as error:
            raise Conflict(f"{unit_of(role)} did not start{_last_log_line(role)}") from error
        self._started[role] = _unit_property(role, "MainPID")

    def check_still_runs(self, role: str) -> None:
        if _unit_property(role, "MainPID") != self._started[role]:
            raise Conflict(f"{unit_of(role)} exited shortly after it started (journalctl -u {unit_of(role)})")


def unit_of(role: str) -> str:
    return f"orchestr8-{role}.service"


def _unit_property(role: str, name: str) -> str:
    return _run("systemctl", "show", "--value", f"--property={name}", unit_of(role))


def _last_log_line(role: str) -> str:
    """Return the role's last log line in parentheses, or else the command that shows its log."""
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
        process = run_program(command, seconds=seconds)
    except ProgramTimeout as error:
        raise Conflict(f"`{' '.join(command)}` did not finish within {seconds:.0f} s") from error
    except OSError as error:
        raise Conflict(f"cannot run {command[0]}: {error.strerror}") from error
    if process.returncode:
        error_output = process.error_text[-_LINE_CHARACTERS:]
        raise Conflict(f"`{' '.join(command)}` failed: {error_output}")
    return process.text.strip()
