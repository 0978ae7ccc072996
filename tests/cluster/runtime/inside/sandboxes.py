"""Tests, run inside a host, of sandboxes without an infra container."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from orchestr8.worker.runtime import namespaces, translate
from orchestr8.worker.runtime.base import ContainerSpec, LogOptions, Mount, RuntimeFailed, Sandbox, SandboxSpec
from orchestr8.worker.runtime.isolation import ContainerSecurity
from orchestr8.worker.runtime.podman import PodmanRuntime, open_podman
from orchestr8.worker.runtime.podman_images import INFRA_IMAGE
from tests.cluster.runtime.inside.leftovers import podman
from tests.cluster.runtime.inside.real import FOREVER, IMAGE, SOCKET, ended, started
from tests.support.units.restrictions import WORKER_UNIT, call_restricted

ROOT = Path(SOCKET).parent / "sandboxes"
SYSCTLS = {"net.ipv4.ping_group_range": "0 77"}  # Podman has a default for this one
PINNED = SandboxSpec(pod_uid="uid-1", namespace="default", name="web", hostname="web", sysctls=SYSCTLS, may_pin=True)
NAMESPACES = "readlink /proc/self/ns/net; readlink /proc/self/ns/ipc"


async def output(runtime: PodmanRuntime, sandbox: Sandbox, name: str, script: str, **fields: object) -> list[str]:
    spec = replace(ContainerSpec(name=name, attempt=0, image=IMAGE, command=("sh", "-ec", script)), **fields)
    state = await runtime.start_container(await runtime.create_container(sandbox, spec))
    exit_code = (await ended(runtime, state.id)).exit_code
    async with runtime.logs(state.id, LogOptions()) as chunks:
        text = b"".join([chunk async for chunk in chunks]).decode()
    assert exit_code == 0, text
    return text.split()


def assert_nothing_is_left() -> None:
    assert podman("pod", "ps", "-q") == [each.name for each in ROOT.iterdir()] == []
    assert str(ROOT) not in Path("/proc/mounts").read_text()


@pytest.mark.parametrize("may_pin", [False, True])
async def test_both_kinds_of_sandbox_share_the_same_things(may_pin: bool, tmp_path: Path) -> None:
    async with open_podman(SOCKET) as runtime:
        sandbox = await runtime.create_sandbox(replace(PINNED, may_pin=may_pin))
        other = await runtime.create_sandbox(replace(PINNED, may_pin=may_pin, pod_uid="uid-2"))
        assert len(podman("ps", "--all", "-q")) == (0 if may_pin else 2)
        security = ContainerSecurity(user="1000", read_only_root=True)
        own = await output(runtime, sandbox, "writer", f"touch /dev/shm/kept; {NAMESPACES}", security=security)
        assert own[0] == f"net:[{Path(sandbox.netns).stat().st_ino}]"

        script = f"{NAMESPACES}; ls /dev/shm; echo $(hostname) $HOSTNAME $(cat /etc/hostname)"
        script += "; cat /proc/sys/net/ipv4/ping_group_range; grep /dev/shm /proc/mounts | cut -d' ' -f4"
        *seen, options = await output(runtime, sandbox, "reader", script)
        assert seen == [*own, "kept", "web", "web", "web", "0", "77"]
        assert {"nosuid", "nodev", "noexec", "size=64000k"} <= set(options.split(","))

        of_host = subprocess.check_output(["sh", "-c", NAMESPACES], text=True).split()
        of_other = await output(runtime, other, "reader", f"{NAMESPACES}; ls /dev/shm")
        assert len(of_other) == 2 and len({*own, *of_other, *of_host}) == 6
        assert await output(runtime, sandbox, "host-ipc", NAMESPACES, host_ipc=True) == [own[0], of_host[1]]

        (tmp_path / "volume").touch()
        mounts = (Mount(source=str(tmp_path), target="/dev/shm/"),)
        assert await output(runtime, sandbox, "own-shm", "ls /dev/shm", mounts=mounts) == ["volume"]
        for each in (sandbox, other):
            await runtime.remove_sandbox(each.id)
    assert_nothing_is_left()


@pytest.mark.parametrize("may_pin", [False, True])
async def test_sysctls_are_set_once_for_each_start_of_the_sandbox(may_pin: bool) -> None:
    ping, port = "/proc/sys/net/ipv4/ping_group_range", "/proc/sys/net/ipv4/ip_unprivileged_port_start"
    spec = replace(PINNED, may_pin=may_pin, sysctls={**SYSCTLS, "net.ipv4.ip_unprivileged_port_start": "0"})
    async with open_podman(SOCKET) as runtime:
        sandbox = await runtime.create_sandbox(spec)
        assert await output(runtime, sandbox, "main", f"cat {ping} {port}") == ["0", "77", "0"]
        change = f"echo 5 9 >{ping}; echo 500 >{port}"
        await output(runtime, sandbox, "debug", change, security=ContainerSecurity(privileged=True))
        assert await output(runtime, sandbox, "main", f"cat {ping} {port}", attempt=1) == ["5", "9", "500"]
        if may_pin:
            namespaces.unpin(ROOT / spec.pod_uid)  # like a reboot
            sandbox = await runtime.start_sandbox(sandbox.id)
            assert await output(runtime, sandbox, "main", f"cat {ping} {port}", attempt=2) == ["0", "77", "0"]
        await runtime.remove_sandbox(sandbox.id)
    assert_nothing_is_left()


async def test_empty_sandbox_of_the_previous_release_gets_its_sysctls() -> None:
    labels = {**translate.pinned_sandbox_body(PINNED)["labels"]}
    labels.pop("io.orchestr8.pod.sysctls-applied", None)
    podman("pod", "create", "--infra=false", "--share-parent=false", *(f"--label={k}={v}" for k, v in labels.items()))
    namespaces.pin(ROOT / PINNED.pod_uid, {})
    async with open_podman(SOCKET) as runtime:
        (sandbox,) = await runtime.list_sandboxes()
        assert await output(runtime, sandbox, "main", "cat /proc/sys/net/ipv4/ping_group_range") == ["0", "77"]
        await runtime.remove_sandbox(sandbox.id)
    assert_nothing_is_left()


async def test_a_new_worker_adopts_both_kinds_and_empty_sandboxes() -> None:
    async with open_podman(SOCKET) as runtime:
        created = [await runtime.create_sandbox(replace(PINNED, pod_uid="empty"))]
        for spec in (PINNED, replace(PINNED, pod_uid="with-infra", may_pin=False)):
            sandbox = await runtime.create_sandbox(spec)
            created.append(replace(sandbox, containers=(await started(runtime, sandbox, FOREVER),)))
        with pytest.raises(RuntimeFailed, match="already exists"):
            await runtime.create_sandbox(PINNED)
    async with open_podman(SOCKET) as runtime:
        listed = sorted(await runtime.list_sandboxes(), key=lambda each: each.pod_uid)
        assert [(s.id, s.netns, s.containers) for s in listed] == [(s.id, s.netns, s.containers) for s in created]
        again = await runtime.start_sandbox(listed[1].id)
        assert Path(again.netns).samefile(f"/proc/{again.containers[0].pid}/ns/net")
        for each in listed:
            await runtime.remove_sandbox(each.id)
    assert_nothing_is_left()


async def test_partly_pinned_sandbox_is_not_running_until_it_is_restarted() -> None:
    async with open_podman(SOCKET) as runtime:
        sandbox = await runtime.create_sandbox(PINNED)
        subprocess.run(["umount", sandbox.netns], check=True)
        assert [each.netns for each in await runtime.list_sandboxes()] == [""]
        assert await output(runtime, await runtime.start_sandbox(sandbox.id), "main", "hostname") == ["web"]
        await runtime.remove_sandbox(sandbox.id)
    assert_nothing_is_left()


async def test_namespaces_of_pods_that_others_removed_are_released() -> None:
    async with open_podman(SOCKET) as runtime:
        sandbox = await runtime.create_sandbox(PINNED)
        await trio.to_thread.run_sync(namespaces.pin, ROOT / "removed-while-the-worker-was-down", {})
        podman("pod", "rm", sandbox.id)
        assert await runtime.list_sandboxes() == []
    assert_nothing_is_left()


async def test_a_pruned_infra_image_is_built_again() -> None:
    async with open_podman(SOCKET) as runtime:
        await runtime.images.build_infra_image()
        podman("rmi", INFRA_IMAGE)
        await runtime.remove_sandbox((await runtime.create_sandbox(replace(PINNED, may_pin=False))).id)


async def netns_of_a_new_sandbox() -> str:
    async with open_podman(SOCKET, foreign=True) as runtime:
        sandbox = await runtime.create_sandbox(PINNED)
        await runtime.remove_sandbox(sandbox.id)
    return sandbox.netns


async def test_the_unit_allows_pinning_and_an_older_unit_gets_an_infra_container(tmp_path: Path) -> None:
    older = tmp_path / WORKER_UNIT.name
    older.write_text(WORKER_UNIT.read_text().replace("RestrictNamespaces=net ipc", "RestrictNamespaces=net"))
    async with open_podman(SOCKET):
        assert await call_restricted(netns_of_a_new_sandbox) == f"{ROOT}/uid-1/net"
        assert (await call_restricted(netns_of_a_new_sandbox, unit=older)).startswith("/proc/")
    assert_nothing_is_left()
