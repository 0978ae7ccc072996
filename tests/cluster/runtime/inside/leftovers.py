"""Tests, run inside a host, that pods recover after Podman is interrupted between two writes.

Each test rolls back one of Podman's files, which simulates a power cut before that write.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec
import pytest
import trio

from orchestr8.worker.runtime.base import (
    LABEL_POD_UID,
    ContainerPhase,
    ContainerSpec,
    RuntimeFailed,
    Sandbox,
    SandboxSpec,
)
from orchestr8.worker.runtime.podman import PodmanRuntime, open_podman
from tests.cluster.api import until
from tests.cluster.lab.registry import WEB
from tests.cluster.runtime.inside.real import IMAGE, SOCKET

UID = "7cbce756-ed39-4783-9c12-c8539eee70a9"
SANDBOX = SandboxSpec(pod_uid=UID, namespace="default", name="web", hostname="web")
MAIN = ContainerSpec(name="main", attempt=0, image=IMAGE, command=("sleep", "600"))


def podman(*arguments: str) -> list[str]:
    return subprocess.run(["podman", *arguments], capture_output=True, text=True, check=True).stdout.split()


@pytest.fixture(scope="module")
def storage() -> Path:
    return Path(*podman("info", "--format={{.Store.GraphRoot}}"))


@contextmanager
def database_rolled_back(storage: Path) -> Iterator[None]:
    (file,) = (each for each in (storage / "libpod" / "bolt_state.db", storage / "db.sql") if each.exists())
    before = file.read_bytes()
    yield
    file.write_bytes(before)


def remove_from_storage(storage: Path, name: str, *, only_its_layer: bool) -> None:
    containers = storage / "overlay-containers" / "containers.json"
    (record,) = (each for each in json.loads(containers.read_text()) if name in each["names"])
    file = storage / "overlay-layers" / "layers.json" if only_its_layer else containers
    removed = record["layer" if only_its_layer else "id"]
    records = json.loads(file.read_text())
    assert removed in [each["id"] for each in records]
    file.write_text(json.dumps([each for each in records if each["id"] != removed]))


async def run_and_check_cleanup(runtime: PodmanRuntime, sandbox: Sandbox) -> None:
    state = await runtime.start_container(await runtime.create_container(sandbox, MAIN))
    assert state.phase is ContainerPhase.RUNNING
    await runtime.remove_sandbox(sandbox.id)
    assert podman("ps", "--all", "--external", "-q") == podman("pod", "ps", "-q") == []


@pytest.mark.parametrize("only_its_layer", [False, True])
@pytest.mark.parametrize("name", ["infra", "main-0"])
async def test_container_missing_from_storage_is_removed(storage: Path, name: str, only_its_layer: bool) -> None:
    async with open_podman(SOCKET) as runtime:
        sandbox = await runtime.create_sandbox(SANDBOX)
        await runtime.create_container(sandbox, MAIN)
    remove_from_storage(storage, f"o8-{UID}-{name}", only_its_layer=only_its_layer)
    async with open_podman(SOCKET) as runtime:
        listed = [(each.id, each.containers) for each in await runtime.list_sandboxes()]
        assert listed == ([] if name == "infra" else [(sandbox.id, ())])
        await run_and_check_cleanup(runtime, sandbox if listed else await runtime.create_sandbox(SANDBOX))


@pytest.mark.parametrize("name", ["infra", "main-0"])
async def test_container_with_an_unsynced_layer_is_removed(name: str) -> None:
    async with open_podman(SOCKET) as runtime:
        sandbox = await runtime.create_sandbox(SANDBOX)
        await runtime.create_container(sandbox, MAIN)
    layer = Path(*podman("inspect", "--format={{.GraphDriver.Data.UpperDir}}", f"o8-{UID}-{name}")).parent
    for file in ("link", "lower"):
        (layer / file).write_text("")
    async with open_podman(SOCKET) as runtime:
        listed = [(each.id, each.containers) for each in await runtime.list_sandboxes()]
        assert listed == ([] if name == "infra" else [(sandbox.id, ())])
        await run_and_check_cleanup(runtime, sandbox if listed else await runtime.create_sandbox(SANDBOX))


async def test_image_volumes_of_a_lost_container_are_removed(storage: Path, tmp_path: Path) -> None:
    build = ["podman", "build", "-q", "--tag=localhost/declares:1", "-f", "-", str(tmp_path)]
    subprocess.run(build, input=f"FROM {IMAGE}\nVOLUME /data\n", text=True, check=True)
    async with open_podman(SOCKET) as runtime:
        sandbox = await runtime.create_sandbox(SANDBOX)
        await runtime.create_container(sandbox, msgspec.structs.replace(MAIN, image="localhost/declares:1"))
    assert len(podman("volume", "ls", "-q")) == 1
    remove_from_storage(storage, f"o8-{UID}-main-0", only_its_layer=False)
    async with open_podman(SOCKET) as runtime:
        await runtime.list_sandboxes()
        await run_and_check_cleanup(runtime, sandbox)
    assert podman("volume", "ls", "-q") == []


async def test_container_missing_from_the_database_is_removed(storage: Path) -> None:
    async with open_podman(SOCKET) as runtime:
        sandbox = await runtime.create_sandbox(SANDBOX)
    with database_rolled_back(storage):
        async with open_podman(SOCKET) as runtime:
            await runtime.create_container(sandbox, MAIN)
        podman("create", "--network=none", "--name=o8-of-others", IMAGE, "true")
    async with open_podman(SOCKET) as runtime:
        await runtime.list_sandboxes()
        assert sorted(podman("ps", "--all", "--external", "--format={{.Names}}")) == [f"o8-{UID}-infra", "o8-of-others"]
        podman("rm", "--force", "o8-of-others")
        await run_and_check_cleanup(runtime, sandbox)


async def test_pod_without_an_infra_container_is_removed() -> None:
    async with open_podman(SOCKET) as runtime:
        await runtime.list_sandboxes()
        podman("pod", "create", "--infra=false", f"--name=o8-{UID}", f"--label={LABEL_POD_UID}={UID}")
        podman("pod", "create", "--infra=false", "--name=of-others")
        with pytest.raises(RuntimeFailed, match="already exists"):
            await runtime.create_sandbox(SANDBOX)
        assert await runtime.list_sandboxes() == []
        assert podman("pod", "ps", "--format={{.Name}}") == ["of-others"]
        podman("pod", "rm", "of-others")
        await run_and_check_cleanup(runtime, await runtime.create_sandbox(SANDBOX))


async def test_image_without_a_manifest_is_pulled_again(storage: Path) -> None:
    async with open_podman(SOCKET) as runtime:
        pulled = await runtime.images.pull(WEB)
    file = storage / "overlay-images" / "images.json"
    records = json.loads(file.read_text())
    (record,) = (each for each in records if each["id"] == pulled.id)
    record.update({"names": [], "big-data-names": [], "big-data-sizes": {}, "big-data-digests": {}})
    file.write_text(json.dumps(records))
    for data in (storage / "overlay-images" / pulled.id).iterdir():
        data.unlink()
    async with open_podman(SOCKET) as runtime:
        listed = await runtime.images.list()
        assert pulled.id not in [each.id for each in listed] and any(IMAGE in each.names for each in listed)
        assert (await runtime.images.pull(WEB)).id == pulled.id


@pytest.mark.parametrize("leftover", ["builder", "sandbox"])
async def test_removal_succeeds_if_it_has_waited_for_the_removal_of_the_pod(tmp_path: Path, leftover: str) -> None:
    """The container ignores SIGTERM, so Podman holds the pod's lock until the timeout."""
    script = "trap 'touch /signs/stopping' TERM; touch /signs/running; while :; do sleep 0.1; done"
    async with open_podman(SOCKET) as runtime:
        sandbox = await runtime.create_sandbox(SANDBOX)
        options = (f"--pod={sandbox.id}", "--name=o8-builder-default", f"--volume={tmp_path}:/signs")
        podman("run", "-d", *options, IMAGE, "sh", "-c", script)
        until("the builder runs", (tmp_path / "running").exists, holds=bool)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.to_thread.run_sync, podman, "pod", "rm", "--force", "--time=3", sandbox.id)
            await trio.to_thread.run_sync(lambda: until("it is stopped", (tmp_path / "stopping").exists, holds=bool))
            if leftover == "builder":
                await runtime.builder.remove_container("default")
            else:
                await runtime.remove_sandbox(sandbox.id)
        assert await runtime.list_sandboxes() == []
