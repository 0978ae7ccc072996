"""Start the process that turns a fetched commit into objects or a build context (render/), and carry its downloads."""

from __future__ import annotations

import os
import shutil
import signal
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path

import msgspec
import trio

import orchestr8
from orchestr8 import limits
from orchestr8.applications.git_release import GitBuild
from orchestr8.logs import get_logger
from orchestr8.master.policy.address_guard import AddressGuard
from orchestr8.master.sources.proxy_relay import connect_checked, relay
from orchestr8.master.sources.record import SourceFailure
from orchestr8.master.sources.render.build_context import ContextRequest, ContextResult, PackedContext
from orchestr8.master.sources.render.messages import (
    PUSH_A_FIX,
    DownloadProxy,
    RenderContext,
    Rendered,
    RenderRequest,
    RenderResult,
)
from orchestr8.master.sources.render.project_messages import CommitProject, LoadRequest, ProjectInputs
from orchestr8.master.sources.spec import SourceSpec
from orchestr8.release import tree
from orchestr8.util import limited_programs
from orchestr8.util.limited_programs import ChildLimits, ChildResult, DiskLimitExceeded
from orchestr8.util.programs import ProgramTimeout

MEMORY_BYTES = 512 * limits.MIB  # Helm needs several hundred MiB to read the index of a large chart repository
_DISK_BYTES = 384 * limits.MIB
_SPLIT = "split the source, or commit the charts and bases that it downloads"
_PYTHON_MODULE = (sys.executable, "-P", "-B", "-m")
_SLOTS = trio.CapacityLimiter(2)  # the master's unit has 2 GiB


async def render(
    directory: Path, commit: str, spec: SourceSpec, context: RenderContext, guard: AddressGuard | None, ca: bytes
) -> Rendered:
    """Return the objects of a commit in ``directory``/repository. Raises SourceFailure, ProxyError and OSError.

    Downloads may connect to the addresses that ``guard`` allows, and trust ``ca`` in addition to the host's CAs.
    """
    async with _SLOTS, relay(partial(connect_checked, guard=guard)) as proxy_url:
        authorities = ca.decode(errors="replace")
        request = RenderRequest(
            repository=str(directory / "repository"),
            commit=commit,
            path=spec.path,
            values=spec.values,
            context=context,
            network=DownloadProxy(proxy_url=proxy_url, is_guarded=guard is not None, extra_authorities=authorities),
            programs={name: path for name in ("git", "kubectl", "helm") if (path := _find_program(name))},
            max_objects=limits.SOURCE_OBJECTS,
            max_bytes=limits.SOURCE_TEXT_BYTES,
        )
        result = _result_of(await _run(directory, request))
        if result.error:
            raise SourceFailure(f"commit {commit[:7]}: {result.error}", result.remedy)
    return result.rendered


async def pack_commit(
    directory: Path, commit: str, path: str, build: GitBuild, architecture: str, secret_ids: tuple[str, ...] = ()
) -> PackedContext | None:
    """Write the build context of a commit in ``directory``/repository next to it. Raises SourceFailure and OSError.

    Return None if the build names no Dockerfile and ``path`` has a Compose file.
    """
    request = ContextRequest(
        git=_find_program("git") or "git",
        repository=str(directory / "repository"),
        commit=commit,
        path=path,
        dockerfile=build.dockerfile or "",
        args=build.args or {},
        target=build.target or "",
        architecture=architecture,
        secret_ids=secret_ids,
        cpu_seconds=limits.BUILD_FILES_CPU_SECONDS,
    )
    output = await _read_commit(directory, "build_context", request, partial(_too_large_to_pack, commit))
    result = msgspec.msgpack.decode(output, type=ContextResult)
    if result.error:
        raise SourceFailure(f"cannot build commit {commit[:7]}: {result.error}", result.remedy)
    return result.packed


async def load_commit_project(directory: Path, commit: str, inputs: ProjectInputs) -> CommitProject:
    """Return the Compose project of a commit in ``directory``/repository. Raises SourceFailure and OSError."""

    def too_large(limit: str) -> SourceFailure:
        return SourceFailure(f"reading the Compose files exceeded the leader's limit of {limit}", PUSH_A_FIX)

    request = LoadRequest(_find_program("git") or "git", str(directory / "repository"), commit, inputs)
    output = await _read_commit(directory, "compose_project", request, too_large)
    project = msgspec.msgpack.decode(output, type=CommitProject)
    if project.error:
        raise SourceFailure(f"cannot deploy commit {commit[:7]}: {project.error}", PUSH_A_FIX)
    return project


async def _read_commit(
    directory: Path, module: str, request: msgspec.Struct, too_large: Callable[[str], SourceFailure]
) -> bytes:
    command = (*_PYTHON_MODULE, f"orchestr8.master.sources.render.{module}")
    budget = ChildLimits(MEMORY_BYTES, _DISK_BYTES, limits.COMMIT_PROJECT_BYTES, limits.SOURCE_RENDER_SECONDS)
    try:
        async with _SLOTS:
            stdin = msgspec.msgpack.encode(request)
            finished = await limited_programs.run_limited(command, directory, _environment(directory), budget, stdin)
    except DiskLimitExceeded as error:
        raise too_large(f"{_DISK_BYTES // limits.MIB} MiB of disk space") from error
    except ProgramTimeout as error:
        raise too_large(f"{budget.seconds} s") from error
    if finished.status == -signal.SIGKILL or "MemoryError" in finished.errors:
        raise too_large(f"{MEMORY_BYTES // limits.MIB} MiB of memory")
    if finished.status:
        get_logger().error("packing a commit failed", status=finished.status, errors=finished.errors)
        raise SourceFailure("packing failed with an internal error", "journalctl -u orchestr8-master  # on the leader")
    return finished.output


def _too_large_to_pack(commit: str, limit: str) -> SourceFailure:
    return SourceFailure(
        f"reading the Dockerfile and packing the files of commit {commit[:7]} exceeded the leader's limit of {limit}",
        "add what the build does not need to .dockerignore, or deploy a checkout with `orchestr8 deploy DIR`",
    )


def _environment(directory: Path) -> dict[str, str]:
    return {
        "PATH": limited_programs.SEARCH_PATH,
        **dict.fromkeys(("HOME", "TMPDIR"), str(directory)),
        "PYTHONPATH": str(Path(orchestr8.__file__).parents[1]),
        **dict.fromkeys(("GIT_ATTR_NOSYSTEM", "GIT_CONFIG_NOSYSTEM"), "1"),
        **{name: os.environ[name] for name in ("SSL_CERT_FILE",) if name in os.environ},
    }


async def _run(directory: Path, request: RenderRequest) -> ChildResult:
    command, environment = (*_PYTHON_MODULE, "orchestr8.master.sources.render"), _environment(directory)
    output_bytes = 2 * limits.SOURCE_TEXT_BYTES + 2 * limits.MIB
    budget = ChildLimits(MEMORY_BYTES, _DISK_BYTES, output_bytes, limits.SOURCE_RENDER_SECONDS)
    try:
        return await limited_programs.run_limited(
            command, directory, environment, budget, msgspec.msgpack.encode(request)
        )
    except DiskLimitExceeded as error:
        raise SourceFailure(f"rendering exceeded {_DISK_BYTES // limits.MIB} MiB of disk space", _SPLIT) from error
    except ProgramTimeout as error:
        raise SourceFailure(f"rendering timed out after {budget.seconds} s", _SPLIT) from error


def _result_of(finished: ChildResult) -> RenderResult:
    if finished.status == 0:
        return msgspec.msgpack.decode(finished.output, type=RenderResult)
    if finished.status == -signal.SIGSYS:
        raise SourceFailure(
            "Kustomize and Helm run only in a sandbox, and the leader's systemd unit does not allow Landlock",
            "systemctl cat orchestr8-master  # on every master: SystemCallFilter must allow the landlock_* calls",
        )
    if finished.status == -signal.SIGKILL or "MemoryError" in finished.errors:
        raise SourceFailure("rendering exceeded the memory limit", _SPLIT)
    get_logger().error("rendering a source failed", status=finished.status, errors=finished.errors)
    raise SourceFailure("rendering failed with an internal error", "journalctl -u orchestr8-master  # on the leader")


def _find_program(name: str) -> str | None:
    """Prefer the release's own copy. Otherwise use the master's PATH, as for restic."""
    release = tree.running_tree()
    bundled = str((release / tree.HELM).parent) if release else ""
    return shutil.which(
        name, path=os.pathsep.join(filter(None, (bundled, os.getenv("PATH"), limited_programs.SEARCH_PATH)))
    )
