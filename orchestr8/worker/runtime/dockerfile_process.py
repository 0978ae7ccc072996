"""Runs dockerfile_child.py with limits, because a short Dockerfile can take any amount of time and memory.

A thread would not do: it cannot be stopped, and it shares the interpreter's lock and memory with the node's DNS.
"""

from __future__ import annotations

import hashlib
import os
import signal
import sys
from pathlib import Path
from typing import TypeVar, cast

import msgspec

import orchestr8
from orchestr8 import limits
from orchestr8.api.images.builds import BuildParams
from orchestr8.backup.restic.process import with_low_priority
from orchestr8.errors import BadRequest
from orchestr8.util.limited_programs import ChildLimits, DiskLimitExceeded, run_limited
from orchestr8.util.programs import ProgramTimeout
from orchestr8.util.sized_cache import SizedCache
from orchestr8.util.trees import temporary_directory
from orchestr8.worker.runtime import dockerfile_child
from orchestr8.worker.runtime.dockerfile_child import (
    DockerfileOutline,
    DockerfileRequest,
    DockerfileSource,
    PlanInputs,
    WrittenPlan,
)

T = TypeVar("T", DockerfileOutline, WrittenPlan)

# The deadline also covers copying files of the context, at a low priority on a busy node.
LIMITS = ChildLimits(memory_bytes=512 * limits.MIB, disk_bytes=8 * limits.MIB, output_bytes=8 * limits.MIB, seconds=600)
_OUTLINES_MAX, _OUTLINE_BYTES_MAX = 64, 256 * limits.KIB
_COMMAND = (sys.executable, "-P", "-B", "-m", dockerfile_child.__name__)


class OutlinedDockerfile(msgspec.Struct, frozen=True):
    """A Dockerfile, and what it declares before its base images are known."""

    source: DockerfileSource
    outline: DockerfileOutline


class DockerfileReader:
    """Remembers recent outlines, because a Dockerfile rarely changes between builds."""

    def __init__(self) -> None:
        self._outlines = SizedCache[tuple[str, bytes], DockerfileOutline](_OUTLINES_MAX, _OUTLINE_BYTES_MAX)

    async def read(self, namespace: str, request: BuildParams, architecture: str) -> OutlinedDockerfile:
        """Raises BadRequest and OSError."""
        source = DockerfileSource(
            text=request.dockerfile,
            args=request.args,
            target=request.target,
            architecture=architecture,
            secret_ids=tuple(request.secrets),
        )
        # With a shared key, the duration of a build would confirm a guess at another namespace's arguments.
        key = namespace, hashlib.sha256(msgspec.msgpack.encode(source)).digest()
        if (outline := self._outlines.get(key)) is None:
            outline = await _run_child(source, None, None, DockerfileOutline)
            self._outlines.put(key, outline, len(msgspec.msgpack.encode(outline)))
        return OutlinedDockerfile(source, outline)


async def write_plan(dockerfile: OutlinedDockerfile, inputs: PlanInputs, workspace: Path) -> WrittenPlan:
    """Rewrite the Dockerfile into a workspace that holds its context. Raises BadRequest and OSError."""
    return await _run_child(dockerfile.source, inputs, workspace, WrittenPlan)


async def _run_child(source: DockerfileSource, inputs: PlanInputs | None, workspace: Path | None, reply: type[T]) -> T:
    request = DockerfileRequest(source=source, inputs=inputs, cpu_seconds=limits.BUILD_FILES_CPU_SECONDS)
    command, stdin = with_low_priority(_COMMAND), msgspec.msgpack.encode(request)
    environment = {"PATH": os.defpath, "PYTHONPATH": str(Path(orchestr8.__file__).parents[1])}
    with temporary_directory("orchestr8-dockerfile-", workspace) as directory:
        try:
            child = await run_limited(command, directory, environment, LIMITS, stdin)
        except DiskLimitExceeded as error:
            raise _limit_exceeded(f"{LIMITS.output_bytes >> 20} MiB of steps") from error
        except ProgramTimeout as error:
            raise _limit_exceeded(f"{LIMITS.seconds:g} s") from error
    if child.status == -signal.SIGKILL or "MemoryError" in child.errors:
        raise _limit_exceeded(f"{LIMITS.memory_bytes >> 20} MiB of memory")
    if child.status:
        raise RuntimeError(f"the Dockerfile's interpreter exited with status {child.status}: {child.errors}")
    result = msgspec.msgpack.decode(child.output, type=reply | str)
    if isinstance(result, str):
        raise BadRequest(result)
    return cast("T", result)


def _limit_exceeded(limit: str) -> BadRequest:
    return BadRequest(
        f"interpreting the Dockerfile exceeded the limit of {limit}: simplify it, or add files to .dockerignore"
    )
