"""Read a Procfile. Pure."""

from __future__ import annotations

import re
from collections.abc import Callable

from orchestr8.errors import BadRequest

PROCFILE_LABEL = "LABEL orchestr8.io/procfile=true"  # other Dockerfiles may lie beside a Procfile for development
RELEASE_LABEL = "LABEL orchestr8.io/default-release-command"  # for a Procfile without `release`
DEFAULT_RELEASE = "default-release"  # the process that stands for that label
PROCESSES_MAX = 20
_NOT_AN_OPERATOR = re.compile(r"""\\.|"(?:\\.|[^"\\])*+"?|'[^']*+'?|[<>]&""")
_VALUE_PART = r"""\\.|\$[({][^(){}'"\\]*+[)}]|[^\s'"\\`({]"""
_ASSIGNMENTS = re.compile(rf"""(?:\w+=(?:{_VALUE_PART}|'[^']*'|"(?:{_VALUE_PART}|\s)*")*\s+)*""")
_NOT_A_PROGRAM = re.compile(r"\(|\w+=|(?:exec|eval|command|[.!])\s")


def effective_procfile(dockerfile: str, read_file: Callable[[], str]) -> str:
    """Return the Procfile that a Dockerfile asks for, with its default release command. A missing file reads as ""."""
    if PROCFILE_LABEL not in (lines := dockerfile.splitlines()):
        return ""
    text = read_file()
    default = next((each.partition("=")[2] for each in lines if each.startswith(f"{RELEASE_LABEL}=")), "").strip()
    if default.startswith('"'):
        default = re.sub(r'\\([\\"$])', r"\1", default[1:].removesuffix('"'))
    return f"{text}\n{DEFAULT_RELEASE}: {default}" if default else text


def read_procfile(text: str) -> dict[str, str]:
    """Return the command of each process. Raises BadRequest."""
    commands: dict[str, str] = {}
    for number, line in enumerate(map(str.strip, text.split("\n")), 1):
        if line and not line.startswith("#"):
            match = re.fullmatch(r"([A-Za-z0-9_-]+)\s*:\s*+([^\0]+)", line)
            # Names that differ only in case or punctuation would share a worker.
            name = re.sub("[_-]+", "-", match[1].lower()).strip("-") if match else ""
            if not (match and name) or name in commands or len(commands) == PROCESSES_MAX:
                raise BadRequest(
                    f"Procfile:{number}: write `NAME: COMMAND`, for up to {PROCESSES_MAX} different ASCII names"
                )
            commands[name] = match[2]
    return commands


def shell_script(command: str) -> str:
    """A single program replaces the shell, which would not pass on SIGTERM."""
    program = _ASSIGNMENTS.sub("", command, count=1)
    if _NOT_A_PROGRAM.match(program) or re.search("[;&|]", _NOT_AN_OPERATOR.sub("", command)):
        return command
    return f"{command.removesuffix(program)}exec {program}"
