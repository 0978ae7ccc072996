"""Run a task in the child process. The credential travels through a pipe, and never in arguments or files."""

from __future__ import annotations

import os
import ssl
import subprocess
import sys
from pathlib import Path

import msgspec

import orchestr8
from orchestr8.config import proxy_environment
from orchestr8.master.ingress.acme.dns01.messages import DnsChallengeError, DnsTask, TxtRecord
from orchestr8.util.async_programs import run_program
from orchestr8.util.programs import ProgramTimeout

_COMMAND = (sys.executable, "-P", "-B", "-m", f"{__package__}.child")


async def run_task(task: DnsTask, timeout_seconds: float) -> list[TxtRecord]:
    """Return the task's records. Raises DnsChallengeError."""
    failed = f"cannot {task.action} the TXT records of {task.solver.domain}"
    try:
        child = await run_program(
            _COMMAND,
            seconds=timeout_seconds,
            stdin=msgspec.json.encode(task),
            stderr=subprocess.DEVNULL,  # the libraries' own logs are not redacted
            env=_environment(),
        )
        child.check()
    except ProgramTimeout:
        raise DnsChallengeError(
            f"{failed} within {timeout_seconds:g} s: check that the masters can reach the provider and the resolvers"
        ) from None
    except OSError as error:
        raise DnsChallengeError(f"{failed}: {error}") from error
    result: list[TxtRecord] | str = msgspec.json.decode(child.stdout, type=list[TxtRecord] | str)
    if isinstance(result, str):
        raise DnsChallengeError(result)
    return result


def _environment() -> dict[str, str]:
    trusted = ssl.get_default_verify_paths()
    return {
        "PYTHONPATH": str(Path(orchestr8.__file__).parents[1]),
        "NETRC": os.devnull,  # an entry there would replace the token
        "REQUESTS_CA_BUNDLE": trusted.cafile or trusted.capath or "",
        **msgspec.structs.asdict(proxy_environment()),
    }
