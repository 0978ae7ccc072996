"""A marker for a setup command in progress, so that repeating the command after a failure resumes it.

The marker is a file in the role's state directory. It contains the command and is removed when the command succeeds.
"""

from __future__ import annotations

from pathlib import Path

from orchestr8.pki import files

FILE = "setup-unfinished"
INIT, INIT_WITH_WORKER, JOIN = "master init", "master init --worker", "join"
RESTORE, DRILL = "master init --restore", "master init --restore --drill"


def begin(data_dir: Path, command: str) -> None:
    files.write_private(data_dir / FILE, f"{command}\n".encode(), mode=0o644)


def unfinished_command(data_dir: Path) -> str:
    """Return the command that started to set up this state directory and did not finish, or ""."""
    try:
        return (data_dir / FILE).read_text(errors="replace").strip()
    except FileNotFoundError:
        return ""


def finish(data_dir: Path) -> None:
    (data_dir / FILE).unlink(missing_ok=True)
