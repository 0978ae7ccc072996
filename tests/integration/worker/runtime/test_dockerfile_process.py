"""Interpreting a Dockerfile in the worker's limited child process."""

from __future__ import annotations

import hashlib
import json

import msgspec
import pytest

from orchestr8 import limits
from orchestr8.api.images.builds import BuildParams
from orchestr8.errors import BadRequest
from orchestr8.worker.runtime import dockerfile_process
from orchestr8.worker.runtime.dockerfile_child import PlanInputs
from orchestr8.worker.runtime.dockerfile_process import LIMITS, DockerfileReader, write_plan
from tests.support.units.restrictions import call_restricted

LAYER = f"sha256:{'1' * 64}"
BASE = json.dumps({"architecture": "amd64", "config": {}, "rootfs": {"diff_ids": [LAYER]}}).encode()
INPUTS = PlanInputs(bases={"docker.io/library/base:latest": BASE}, copied={}, podman_version="4.3.1")


def params(text):
    return BuildParams(pod_uid="uid", context=LAYER, dockerfile=text)


async def read_dockerfile(request, architecture):
    return await DockerfileReader().read("shop", request, architecture)


async def interpret(text, workspace):
    return await write_plan(await read_dockerfile(params(text), "amd64"), INPUTS, workspace)


@pytest.fixture
def workspace(tmp_path):
    (tmp_path / "context").mkdir()
    for number in range(1_000):
        (tmp_path / f"context/{'a' * 40}{number}").touch()
    return tmp_path


async def test_plan_is_written_under_the_restrictions_of_the_workers_unit(workspace):
    text = "FROM base\nEXPOSE 80\nCOPY <<END /note\nhello\nEND\n"
    dockerfile = await call_restricted(read_dockerfile, params(text), "amd64")
    assert [each.exact for each in dockerfile.outline.base_images] == [*INPUTS.bases]
    assert dockerfile.outline.details.ports == (80,)
    plan = await call_restricted(write_plan, dockerfile, INPUTS, workspace)
    assert plan.base_layers == [LAYER] and "--file=/work/Dockerfile" in plan.commands[-1]
    assert {step.origin.text for step in plan.steps[-1]} == {"FROM base", "COPY <<END /note"}
    assert {each.name for each in workspace.iterdir()} == {"context", "generated", "Dockerfile", "ignore"}
    assert (workspace / "Dockerfile").read_text().startswith(f"FROM {hashlib.sha256(BASE).hexdigest()}")
    assert [each.read_text() for each in workspace.glob("generated/*/END")] == ["hello\n"]


async def test_outline_is_reused_only_for_the_same_namespace_and_arguments(monkeypatch):
    reader, request = DockerfileReader(), params("ARG BASE=base\nFROM $BASE\n")
    first = await reader.read("shop", request, "amd64")
    monkeypatch.setattr(dockerfile_process, "LIMITS", LIMITS._replace(seconds=0.001))
    assert await reader.read("shop", request, "amd64") == first
    for namespace, changed in (("bank", request), ("shop", msgspec.structs.replace(request, args={"BASE": "other"}))):
        with pytest.raises(BadRequest, match="exceeded the limit"):
            await reader.read(namespace, changed, "amd64")


async def test_mistake_is_reported_with_its_line(workspace):
    with pytest.raises(BadRequest, match="Dockerfile line 2: missing is not in the build context"):
        await interpret("FROM base\nCOPY missing /\n", workspace)


@pytest.mark.parametrize(
    "text",
    [
        f"ARG A={'a' * 60_000}\n" + "ARG B=${A//?/}\n" * 4_000 + "FROM base\n",
        "FROM base\n" + f"COPY {'*a*b ' * 1_000}/\n" * 20,
    ],
    ids=["without the context", "with the context"],
)
async def test_cpu_time_is_limited(workspace, monkeypatch, text):
    monkeypatch.setattr(limits, "BUILD_FILES_CPU_SECONDS", 0.5)
    with pytest.raises(BadRequest, match=r"interpreting the Dockerfile exceeded the limit of 0\.5 s of CPU time"):
        await interpret(text, workspace)


@pytest.mark.parametrize(
    ("limit", "words"),
    [({"memory_bytes": 48 << 20}, "48 MiB of memory"), ({"seconds": 0.001}, r"0\.001 s: simplify it")],
)
async def test_memory_and_duration_are_limited(monkeypatch, limit, words):
    monkeypatch.setattr(dockerfile_process, "LIMITS", LIMITS._replace(**limit))
    # Each stage gets a copy of its parent's variables.
    variables = " ".join(f"V{number}=" for number in range(3_000))
    stages = "".join(f"FROM s0 AS s{number}\n" for number in range(1, 1_000))
    copies = "".join(f"COPY --from=s{number} / /\n" for number in range(1, 1_000))
    with pytest.raises(BadRequest, match=f"interpreting the Dockerfile exceeded the limit of {words}"):
        await read_dockerfile(params(f"FROM base AS s0\nENV {variables}\n{stages}FROM base\n{copies}"), "amd64")
