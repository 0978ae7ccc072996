"""Run compose/for_release.py in a child process.

Aliases, variables and ``volumes_from`` can make a small file arbitrarily expensive, and a thread cannot be stopped.
"""

from __future__ import annotations

import signal
import sys
from pathlib import Path
from weakref import WeakValueDictionary

import msgspec
import trio

import orchestr8
from orchestr8 import limits
from orchestr8.api.operation import BAD_OPTION
from orchestr8.compose.for_release import ConversionRequest, ConversionResult, ProjectConversion
from orchestr8.errors import BadRequest, ConfigError, Conflict, Invalid
from orchestr8.manifests.manifest_text import ManifestError
from orchestr8.master.apiserver.fairness.budget import account_of
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.util.limited_programs import ChildLimits, DiskLimitExceeded, run_limited
from orchestr8.util.trees import temporary_directory

CPU_SECONDS = 10.0
_MAX_OBJECTS = 1_500  # each one is validated with a dry run, and a service has about five
_LIMITS = ChildLimits(
    memory_bytes=384 * limits.MIB, disk_bytes=40 * limits.MIB, output_bytes=32 * limits.MIB, seconds=180
)
_TOO_LARGE = "the project is too large to convert: split it, or use `orchestr8 compose convert | orchestr8 apply -f -`"
_ERRORS = {ManifestError.code: Invalid, Conflict.code: Conflict}
_SLOT = trio.CapacityLimiter(1)
_TURNS = WeakValueDictionary[str, trio.Lock]()  # each account has at most one request waiting for the slot


async def convert_project(request: ConversionRequest, user: str) -> ProjectConversion:
    """Raises BadRequest, Invalid, Conflict and OperationFailed."""
    result = msgspec.json.decode(await run_child(msgspec.json.encode(request), user), type=ConversionResult)
    if result.error_code == ConfigError.code:
        raise OperationFailed(result.error, "", BAD_OPTION)
    if result.conversion is None:
        raise _ERRORS.get(result.error_code, BadRequest)(result.error)
    if len(result.conversion.objects.objects) + len(result.conversion.route_objects) > _MAX_OBJECTS:
        raise BadRequest(_TOO_LARGE)
    return result.conversion


async def run_child(message: bytes, user: str) -> bytes:
    command = (sys.executable, "-P", "-B", "-m", ConversionRequest.__module__, str(CPU_SECONDS))
    environment = {"HOME": "/", "PYTHONPATH": str(Path(orchestr8.__file__).parents[1])}
    async with _TURNS.setdefault(account_of(user), trio.Lock()), _SLOT:
        with temporary_directory("orchestr8-compose-") as directory:
            try:
                child = await run_limited(command, directory, environment, _LIMITS, message)
            except DiskLimitExceeded as error:
                raise BadRequest(_TOO_LARGE) from error
    if child.status in (-signal.SIGPROF, -signal.SIGKILL) or "MemoryError" in child.errors:
        raise BadRequest(_TOO_LARGE)
    if child.status != 0:
        cause = child.errors.strip().rpartition("\n")[2]
        raise BadRequest(f"the project cannot be converted ({cause}): use a command line of the masters' version")
    return child.output
