"""Tests, run inside a host, of the full agent on Podman, kernel networking and a real disk, with fake masters."""

from __future__ import annotations

import os
import random
import signal
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import trio

from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.cluster.settings import ClusterSettings, ClusterSettingsSpec
from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.pod import (
    ConfigMapVolumeSource,
    Container,
    EmptyDirVolumeSource,
    ExecAction,
    HostPathVolumeSource,
    HTTPGetAction,
    Pod,
    PodSpec,
    Probe,
    ResourceRequirements,
    SecretVolumeSource,
    TCPSocketAction,
    Volume,
    VolumeMount,
)
from orchestr8.rpc.service import MASTERS, NODES
from orchestr8.util.clock import Clock
from orchestr8.worker.agent.agent import run_agent
from orchestr8.worker.agent.context import AgentSettings
from orchestr8.worker.network.kernel import KernelNetwork
from orchestr8.worker.runtime.podman import PodmanRuntime, open_podman
from tests.fakes.names import FakeNames
from tests.simulation.network import SimNetwork
from tests.support.agent.logs import read_logs
from tests.support.agent.world import Cluster, Master

SOCKET = os.environ["ORCHESTR8_TEST_PODMAN"]
IMAGE = "localhost/busybox:1"
SETTINGS = AgentSettings(node_name="w1", node_ip="10.77.0.11", masters=("m1:7443",), version="v0")


class Node:
    def __init__(self, runtime: PodmanRuntime, directory: Path, wire: SimNetwork, nursery: trio.Nursery) -> None:
        self.cluster = Cluster()
        self.master = Master(self.cluster, "m1")
        self.runtime = runtime
        self.clock = Clock()
        self._directory, self._wire, self._nursery = directory, wire, nursery
        self._scope, self._stopped = trio.CancelScope(), trio.Event()

    async def start(self) -> None:
        self._scope, self._stopped = trio.CancelScope(), trio.Event()

        async def run(*, task_status: trio.TaskStatus[None]) -> None:
            with self._scope:
                await run_agent(
                    SETTINGS,
                    self.runtime,
                    KernelNetwork(self._directory / "state"),
                    FakeNames(),
                    self._wire.host("w1", {NODES}, "w1:0"),
                    self.clock,
                    random.Random(1),
                    state_dir=self._directory / "state",
                    run_dir=self._directory / "run",
                    task_status=task_status,
                )
            self._stopped.set()

        await self._nursery.start(run)

    async def stop(self) -> None:
        self._scope.cancel()
        await self._stopped.wait()

    def pod(self, name: str, *containers: Container, **spec: object) -> Pod:
        made = Pod(
            metadata=ObjectMeta(name=name, namespace="default", uid=f"uid-{name}"),
            spec=PodSpec(containers=containers, node_name="w1", termination_grace_period_seconds=1, **spec),  # type: ignore[arg-type]
        )
        self.cluster.put(made)
        return made

    async def ready(self, name: str) -> str:
        """Return the pod's address once the pod is ready."""
        await self.cluster.until(lambda: self.cluster.ready(f"uid-{name}"))
        return self.cluster.statuses[f"uid-{name}"].pod_ip or ""


@asynccontextmanager
async def node(directory: Path) -> AsyncIterator[Node]:
    async with open_podman(SOCKET) as runtime, trio.open_nursery() as nursery:
        wire = SimNetwork(random.Random(1), delay_seconds=(0.0, 0.0))
        made = Node(runtime, directory, wire, nursery)
        await nursery.start(partial(made.master.serve, wire.host("m1", {MASTERS}, "m1:7443")))
        await made.start()
        yield made
        for pod in [obj for obj in made.cluster.objects.values() if isinstance(obj, Pod)]:
            made.cluster.delete(pod, made.clock, grace_seconds=0)
        await made.cluster.until(lambda: not any(isinstance(obj, Pod) for obj in made.cluster.objects.values()))
        assert await runtime.list_sandboxes() == []
        nursery.cancel_scope.cancel()
    for mounted in [line.split()[1] for line in reversed(Path("/proc/mounts").read_text().splitlines())]:
        if mounted.startswith(f"{directory}/"):
            subprocess.run(["umount", mounted], check=True)


def server(**fields: object) -> Container:
    script = "mkdir -p /www; echo hello >/www/index.html; exec httpd -f -p 8080 -h /www"
    return Container(name="web", image=IMAGE, command=("sh", "-c", script), **fields)  # type: ignore[arg-type]


async def fetch(ip: str, *, starting: bool = False) -> str:
    """Return a pod's page. With ``starting``, retry, since a pod without a probe is ready before its server."""
    retry = ["--retry", "5", "--retry-connrefused"] if starting else []
    command = ["curl", "-s", "-m", "30", *retry, f"http://{ip}:8080/"]
    done = await trio.run_process(command, capture_stdout=True, check=False)
    return done.stdout.decode()


async def test_pod_serves_on_its_address_and_restarts_after_a_kill(tmp_path: Path) -> None:
    async with node(tmp_path) as n:
        probe = Probe(http_get=HTTPGetAction(port=8080), period_seconds=1)
        started = trio.current_time()
        n.pod("web", server(readiness_probe=probe))
        await n.cluster.until(lambda: n.cluster.phase("uid-web") == "Running")
        print(f"\napply to Running: {trio.current_time() - started:.3f} s")
        ip = await n.ready("web")
        assert await fetch(ip) == "hello\n"
        (sandbox,) = await n.runtime.list_sandboxes()
        started = trio.current_time()
        os.kill(sandbox.containers[0].pid, signal.SIGKILL)
        await n.cluster.until(lambda: n.cluster.restarts("uid-web") == 1)
        print(f"killed to running again: {trio.current_time() - started:.3f} s")
        assert await n.ready("web") == ip
        assert await fetch(ip) == "hello\n"


async def test_many_pods_start_together(tmp_path: Path) -> None:
    async with node(tmp_path) as n:
        started = trio.current_time()
        for index in range(10):
            n.pod(f"many-{index}", server())
        addresses = [await n.ready(f"many-{index}") for index in range(10)]
        print(f"\nten pods: {trio.current_time() - started:.2f} s")
        assert len(set(addresses)) == 10
        assert [await fetch(ip, starting=True) for ip in addresses] == ["hello\n"] * 10


async def test_a_restarted_agent_finds_its_pod_running_and_reachable(tmp_path: Path) -> None:
    async with node(tmp_path) as n:
        n.pod("web", server())
        ip = await n.ready("web")
        assert await fetch(ip, starting=True) == "hello\n"
        before = await n.runtime.list_sandboxes()
        await n.stop()
        n.cluster.reported.clear()
        await n.start()
        await n.cluster.until(lambda: bool(n.cluster.reported))
        assert await n.runtime.list_sandboxes() == before
        assert await fetch(ip) == "hello\n"


async def test_volumes_limits_and_probes_of_every_kind(tmp_path: Path) -> None:
    async with node(tmp_path) as n:
        n.cluster.put(ConfigMap(metadata=ObjectMeta(name="conf", namespace="default"), data={"greeting": "hello"}))
        n.cluster.put(Secret(metadata=ObjectMeta(name="key", namespace="default"), data={"token": b"s3cret"}))
        mounts = (
            VolumeMount(name="conf", mount_path="/conf"),
            VolumeMount(name="key", mount_path="/key", read_only=True),
            VolumeMount(name="scratch", mount_path="/scratch"),
        )
        reader = Container(
            name="reader",
            image=IMAGE,
            command=("sh", "-c", "cat /conf/greeting; cat /key/token; ls -l /key/..data/token; exec sleep 600"),
            volume_mounts=mounts,
            resources=ResourceRequirements(limits={"cpu": "250m", "memory": "32Mi"}, requests={"cpu": "100m"}),
            liveness_probe=Probe(
                exec=ExecAction(command=("test", "-d", "/scratch")), period_seconds=1, timeout_seconds=30
            ),
        )
        writer = server(
            volume_mounts=mounts[2:],
            startup_probe=Probe(tcp_socket=TCPSocketAction(port=8080), period_seconds=1, failure_threshold=60),
        )
        volumes = (
            Volume(name="conf", config_map=ConfigMapVolumeSource(name="conf")),
            Volume(name="key", secret=SecretVolumeSource(secret_name="key", default_mode=0o400)),
            Volume(name="scratch", empty_dir=EmptyDirVolumeSource(medium="Memory", size_limit="1Mi")),
        )
        n.pod("pair", reader, writer, volumes=volumes)
        await n.ready("pair")
        text = b""
        with trio.move_on_after(60):  # without a readiness probe, the reader is ready before it has printed anything
            while b"..data/token" not in text:
                await trio.sleep(0.05)
                text = await read_logs(n.master.connections[0], uid="uid-pair", container="reader")
        assert text.startswith(b"hellos3cret") and b"-r--------" in text
        assert n.cluster.statuses["uid-pair"].qos_class == "Burstable"

        n.cluster.put(ConfigMap(metadata=ObjectMeta(name="conf", namespace="default"), data={"greeting": "changed"}))
        params = {"uid": "uid-pair", "container": "reader", "command": ["cat", "/conf/greeting"]}
        with trio.fail_after(60):
            output = b""
            while output != b"changed":
                async with n.master.connections[0].stream("pod.exec", params) as stream:
                    output = b"".join([message.get("data", b"") async for message in stream])


async def test_a_real_pull_and_a_missing_image(tmp_path: Path) -> None:
    async with node(tmp_path) as n:
        web = Container(name="web", image="registry.lab:5000/web:1", image_pull_policy="Always")
        n.pod("pulled", web)
        n.pod("missing", Container(name="web", image="registry.lab:5000/nothing:1"))
        await n.cluster.until(lambda: n.cluster.waiting("uid-missing") == "ErrImagePull")  # a short-lived state
        assert "web:1" in await fetch(await n.ready("pulled"), starting=True)
        await n.cluster.until(lambda: n.cluster.waiting("uid-missing") == "ImagePullBackOff")


async def test_user_namespace_maps_root_to_an_unprivileged_user_and_keeps_volumes(tmp_path: Path) -> None:
    # The kernel mounts /proc in such a pod only if the host has an unmasked /proc, and the lab masks one file.
    (tmp_path / "proc").mkdir()
    subprocess.run(["mount", "-t", "proc", "whole", str(tmp_path / "proc")], check=True)
    async with node(tmp_path) as n:
        n.cluster.put(Secret(metadata=ObjectMeta(name="key", namespace="default"), data={"token": b"s3cret"}))
        script = "cat /key/token > /scratch/copy && chown 5:5 /scratch/copy && exec httpd -f -p 80 -h /scratch"
        mounts = (VolumeMount(name="key", mount_path="/key"), VolumeMount(name="scratch", mount_path="/scratch"))
        main = Container(
            name="main",
            image=IMAGE,
            command=("sh", "-c", script),
            volume_mounts=mounts,
            resources=ResourceRequirements(
                limits={"cpu": "100m", "memory": "32Mi"}, requests={"cpu": "100m", "memory": "32Mi"}
            ),
            readiness_probe=Probe(
                exec=ExecAction(command=("wget", "-qO-", "127.0.0.1/copy")), period_seconds=1, timeout_seconds=30
            ),
        )
        volumes = (
            Volume(name="key", secret=SecretVolumeSource(secret_name="key", default_mode=0o400)),
            Volume(name="scratch", empty_dir=EmptyDirVolumeSource(medium="Memory")),
        )
        for name in ("one", "two"):
            n.pod(name, main, volumes=volumes, host_users=False)
        await n.ready("one")
        await n.ready("two")
        sandboxes = await n.runtime.list_sandboxes()
        owners = {Path(f"/proc/{each.containers[0].pid}").stat().st_uid for each in sandboxes}
        assert len(owners) == 2 and min(owners) >= 0x7000_0000
        for name in ("one", "two"):
            copy = tmp_path / f"state/pods/uid-{name}/volume-scratch/copy"
            assert (copy.read_text(), copy.stat().st_uid) == ("s3cret", 5), "the host sees a different owner"
        (first, _) = sandboxes
        os.kill(first.containers[0].pid, signal.SIGKILL)
        await n.cluster.until(lambda: n.cluster.restarts(first.pod_uid) == 1 and n.cluster.ready(first.pod_uid))


async def test_host_paths_are_confined_to_their_prefix_and_propagate_mounts(tmp_path: Path) -> None:
    srv = tmp_path / "srv"
    (srv / "own").mkdir(parents=True)
    (srv / "evil").symlink_to("/etc")
    subprocess.run(["mount", "--bind", str(srv), str(srv)], check=True)
    subprocess.run(["mount", "--make-rshared", str(srv)], check=True)
    subprocess.run(["mount", "-t", "tmpfs", "own", str(srv / "own")], check=True)
    (srv / "own/greeting").write_text("hello")
    async with node(tmp_path) as n:
        spec = ClusterSettingsSpec(nodes=NodeSettings(host_path_prefixes=(str(srv),)))
        n.cluster.put(ClusterSettings(metadata=ObjectMeta(name="cluster"), spec=spec))
        mount = VolumeMount(name="v", mount_path="/v", mount_propagation="HostToContainer")
        probe = Probe(exec=ExecAction(command=("cat", "/v/own/greeting", "/v/late/greeting")), period_seconds=1)
        for name, path in (("good", srv), ("evil", srv / "evil")):
            volume = Volume(name="v", host_path=HostPathVolumeSource(path=str(path)))
            n.pod(name, server(volume_mounts=(mount,), readiness_probe=probe), volumes=(volume,))
        await n.cluster.until(lambda: any("resolves outside" in message for _, message in n.cluster.events))
        await n.cluster.until(lambda: n.cluster.phase("uid-good") == "Running")
        (srv / "late").mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "late", str(srv / "late")], check=True)
        (srv / "late/greeting").write_text("hello")
        await n.ready("good")
        for name in ("good", "evil"):
            mounted = n.cluster.objects[("Pod", "default", name)]
            assert isinstance(mounted, Pod)
            n.cluster.delete(mounted, n.clock, grace_seconds=0)
        await n.cluster.until(lambda: {"uid-good", "uid-evil"} <= set(n.cluster.finished))
        assert (srv / "own/greeting").exists() and (srv / "late/greeting").exists()
