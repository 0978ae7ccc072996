"""Read a Procfile. Pure."""

from __future__ import annotations

import re

from orchestr8.errors import BadRequest

PROCFILE_LABEL = "LABEL orchestr8.io/procfile=true"  # other Dockerfiles may lie beside a Procfile for development
_PROCESSES_MAX = 20


def read_procfile(text: str) -> dict[str, str]:
    """Return the command of each process. Raises BadRequest."""
    commands: dict[str, str] = {}
    for number, line in enumerate(map(str.strip, text.splitlines()), 1):
        if line and not line.startswith("#"):
            match = re.fullmatch(r"([\w-]+)\s*:\s*(\S.*)", line)
            if match is None or match[1].lower() in commands or len(commands) == _PROCESSES_MAX:
                raise BadRequest(
                    f"Procfile:{number}: write `NAME: COMMAND`, for up to {_PROCESSES_MAX} different names"
                )
            commands[match[1].lower()] = match[2]
    return commands


def shell_script(command: str) -> str:
    """A single program replaces the shell, which would not pass on SIGTERM."""
    if re.search(r"[;&|]|^exec ", re.sub(r""""[^"]*"|'[^']*'""", "", command)):
        return command
    return f"exec env {command}" if re.match(r"\w+=", command) else f"exec {command}"
