"""Interprets a Dockerfile in the process that dockerfile_process.py starts. Requests and replies are MessagePack."""

from __future__ import annotations

import hashlib
import json
import sys
from pathlib import Path

import msgspec

from orchestr8.api.images.builds import ImageDetails
from orchestr8.api.images.dockerfile import Dockerfile
from orchestr8.api.images.dockerfile.build_log import logged_steps
from orchestr8.api.images.dockerfile.plan import PlanStep
from orchestr8.api.images.dockerfile.workspace import BuildWorkspace
from orchestr8.api.images.names import Reference
from orchestr8.errors import Orchestr8Error
from orchestr8.util.cpu_budget import CpuBudget


class DockerfileSource(msgspec.Struct, frozen=True, kw_only=True):
    text: str
    args: dict[str, str]
    target: str
    architecture: str
    secret_ids: tuple[str, ...]


class PlanInputs(msgspec.Struct, frozen=True, kw_only=True):
    """``bases`` maps names to configurations. ``copied`` maps IDs to those of which the cache has only the layers."""

    bases: dict[str, bytes]
    copied: dict[str, bytes]
    podman_version: str


class DockerfileRequest(msgspec.Struct, frozen=True, kw_only=True):
    """With ``inputs``, the plan is written to the workspace, which is the parent of the working directory."""

    source: DockerfileSource
    inputs: PlanInputs | None
    cpu_seconds: float


class DockerfileOutline(msgspec.Struct, frozen=True, kw_only=True):
    base_images: list[Reference]
    details: ImageDetails


class WrittenPlan(msgspec.Struct, frozen=True, kw_only=True):
    """``commands`` are those of BuildWorkspace.write. ``base_layers`` are the digests that the result's base names."""

    commands: list[list[str]]
    steps: list[list[PlanStep]]
    base_layers: list[str]


def _interpret(request: DockerfileRequest) -> DockerfileOutline | WrittenPlan:
    source, inputs, budget = request.source, request.inputs, CpuBudget(request.cpu_seconds)
    with budget.interpreting("the Dockerfile"):
        dockerfile = Dockerfile(source.text, source.args, source.target, source.architecture, source.secret_ids)
    if inputs is None:
        return DockerfileOutline(base_images=dockerfile.base_images(), details=dockerfile.details())
    # With a relative path, a process that outlives a killed worker cannot reach the workspace of the next build.
    workspace = BuildWorkspace(Path(".."), Path("/work"))
    context = workspace.list_context()
    with budget.interpreting("the Dockerfile"):
        plan = dockerfile.rewrite(context, inputs.bases, inputs.podman_version)
        steps = logged_steps(plan)
    plan.bases |= inputs.copied
    configurations = plan.bases | {hashlib.sha256(each).hexdigest(): each for each in inputs.bases.values()}
    base = json.loads(configurations.get(plan.stages[-1].image, b"{}"))
    return WrittenPlan(
        commands=workspace.write(plan, {}, "crun"),
        steps=steps,
        base_layers=base.get("rootfs", {}).get("diff_ids") or [],
    )


def main() -> None:
    result: DockerfileOutline | WrittenPlan | str
    try:
        result = _interpret(msgspec.msgpack.decode(sys.stdin.buffer.read(), type=DockerfileRequest))
    except Orchestr8Error as error:
        result = error.message.encode(errors="replace").decode()  # it may quote a file name that is not UTF-8
    except OSError as error:
        result = f"cannot access the build's files: {error}"
    sys.stdout.buffer.write(msgspec.msgpack.encode(result))


if __name__ == "__main__":
    main()
