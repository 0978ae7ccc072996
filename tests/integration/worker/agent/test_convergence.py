"""Tests that the node converges on the latest desired state, whenever changes arrive."""

from __future__ import annotations

import datetime as dt
import random
from collections.abc import Mapping

import msgspec
import pytest
import trio
from trio.testing import MockClock

from orchestr8 import limits
from orchestr8.api.cluster.node import Node, NodeAddress, NodeSpec, NodeStatus
from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.meta import LabelSelector, ObjectMeta, with_metadata
from orchestr8.api.network.allowed_traffic import PodPolicies
from orchestr8.api.network.policy import NetworkPolicy, NetworkPolicySpec
from orchestr8.api.network.service import Service, ServiceSpec
from orchestr8.api.network.service import ServicePort as Port
from orchestr8.api.pods.pod import ConfigMapVolumeSource, Pod, SecretVolumeSource, Volume, VolumeMount
from orchestr8.worker.agent.host.base import VolumeFile
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.pods.observed import ObservedPod
from orchestr8.worker.network.base import DIRECT, NetworkFailed, NodeRoute, OverlayReport, OverlaySpec, ProxyPort
from orchestr8.worker.runtime.base import ContainerPhase, RuntimeContainer, RuntimeFailed
from tests.fakes.host import FakeHost
from tests.fakes.network import FakeNetwork
from tests.support.agent.world import IMAGE, container, pod, world
from tests.support.seeds import seeds

CONFIG = ConfigMap(metadata=ObjectMeta(name="conf", namespace="default"), data={"a": "0"})
SECRET = Secret(metadata=ObjectMeta(name="conf", namespace="default"), data={"b": b"0"})
VOLUMES = (
    Volume(name="v", config_map=ConfigMapVolumeSource(name="conf")),
    Volume(name="s", secret=SecretVolumeSource(secret_name="conf")),
)


class SlowHost(FakeHost):
    """A host that takes up to 0.25 s to write files."""

    def __init__(self, rng: random.Random) -> None:
        super().__init__()
        self.rng = rng

    async def write_files(self, pod_uid: str, volume: str, files: Mapping[str, VolumeFile], in_memory: bool) -> str:
        await trio.sleep(self.rng.uniform(0, 0.25))
        return await super().write_files(pod_uid, volume, files, in_memory)


@pytest.mark.parametrize("seed", seeds(10))
async def test_files_converge_after_random_config_map_and_secret_changes(autojump_clock: MockClock, seed: int) -> None:
    rng = random.Random(seed)
    async with world(seed, agent=False) as w:
        w.host = host = SlowHost(rng)
        await w.start_agent()
        mounts = (VolumeMount(name="v", mount_path="/v"), VolumeMount(name="s", mount_path="/s"))
        w.cluster.put(pod(containers=(container(volume_mounts=mounts),), volumes=VOLUMES))
        config, secret = CONFIG, SECRET
        for step in range(1, 30):
            match rng.choice(("config", "config", "secret", "secret", "gone")):
                case "config":
                    config = msgspec.structs.replace(CONFIG, data={"a": str(step)})
                    w.cluster.put(config)
                case "secret":
                    secret = msgspec.structs.replace(SECRET, data={"b": str(step).encode()})
                    w.cluster.put(secret)
                case "gone":
                    w.cluster.remove(config)
            await trio.sleep(rng.choice((0.0, 0.02, 0.1, 0.3)))
        w.cluster.put(config)
        await trio.sleep(rng.uniform(0, 0.1))
        w.cluster.put(msgspec.structs.replace(secret, data={"b": b"last"}))
        await trio.sleep(2)
        assert host.files[("uid-web", "v")]["a"].data.decode() == config.data["a"]
        assert host.files[("uid-web", "s")]["b"].data == b"last"
        assert w.cluster.ready("uid-web")


class SlowNetwork(FakeNetwork):
    """A network that takes up to 0.25 s to load each ruleset and sometimes fails."""

    def __init__(self, rng: random.Random) -> None:
        super().__init__()
        self.rng = rng

    async def _load(self) -> None:
        await trio.sleep(self.rng.uniform(0, 0.25))
        if self.rng.random() < 0.1:
            raise NetworkFailed("nft: device or resource busy")

    async def sync_routes(self, routes: tuple[NodeRoute, ...], desired: OverlaySpec = DIRECT) -> OverlayReport:
        await self._load()
        return await super().sync_routes(routes, desired)

    async def sync_services(self, ports: tuple[ProxyPort, ...]) -> None:
        await self._load()
        await super().sync_services(ports)

    async def sync_policies(self, policies: PodPolicies) -> None:
        await self._load()
        await super().sync_policies(policies)


@pytest.mark.parametrize("seed", seeds(10))
async def test_kernel_rules_converge_after_random_changes(autojump_clock: MockClock, seed: int) -> None:
    """The final rules must equal those that a newly started agent installs."""
    rng = random.Random(seed)
    async with world(seed, agent=False) as w:
        w.network = SlowNetwork(rng)
        await w.start_agent()
        w.cluster.put(with_metadata(pod(), labels={"app": "web"}))
        for step in range(60):
            change = rng.choice((w.cluster.put, w.cluster.put, w.cluster.remove))
            change(rng.choice((some_node, some_service, some_policy))(rng.randrange(3), step))
            await trio.sleep(rng.choice((0.0, 0.02, 0.1, 0.3)))
        await trio.sleep(5)
        incremental = w.network
        await w.kill_agent()
        w.network = FakeNetwork()
        await w.start_agent()
        await trio.sleep(5)
        for part in ("routes", "ports", "policies"):
            assert getattr(incremental, part) == getattr(w.network, part)
        assert w.network.routes or w.network.ports or w.network.policies.pods, "nothing was left to compare"


def some_node(number: int, step: int) -> Node:
    status = NodeStatus(addresses=(NodeAddress(type="InternalIP", address=f"10.0.0.{10 + number}"),))
    return Node(
        metadata=ObjectMeta(name=f"n{number}"), spec=NodeSpec(pod_cidrs=(f"10.70.{10 + step}.0/24",)), status=status
    )


def some_service(number: int, step: int) -> Service:
    port = Port(name="web", port=80, target_port=8080, node_port=30_000 + step)
    spec = ServiceSpec(cluster_ip=f"10.96.0.{1 + number}", cluster_ips=(f"10.96.0.{1 + number}",), ports=(port,))
    return Service(metadata=ObjectMeta(name=f"s{number}", namespace="default"), spec=spec)


def some_policy(number: int, step: int) -> NetworkPolicy:
    selector = LabelSelector(match_labels={"app": "web" if step % 3 else "other"})
    spec = NetworkPolicySpec(pod_selector=selector, policy_types=("Ingress", "Egress")[: 1 + step % 2])
    return NetworkPolicy(metadata=ObjectMeta(name=f"p{number}", namespace="default"), spec=spec)


@pytest.mark.parametrize("seed", seeds(6))
async def test_pods_converge_after_random_changes(autojump_clock: MockClock, seed: int) -> None:
    """Create, update, delete, restore and remove pods at random times, while the runtime sometimes fails."""
    rng = random.Random(seed)
    async with world(seed) as w:
        w.runtime.fail = lambda verb: RuntimeFailed(f"{verb}: it is busy") if rng.random() < 0.05 else None
        for step in range(50):
            name = rng.choice("abc")
            known = w.cluster.objects.get(("Pod", "default", name))
            action = rng.choice(("image", "image", "delete", "restore", "remove"))
            if not isinstance(known, Pod):
                w.cluster.put(pod(name, f"uid-{name}-{step}"))
            elif action == "image":
                other = msgspec.structs.replace(known.spec.containers[0], image=f"localhost/web:{step}")
                spec = msgspec.structs.replace(known.spec, containers=(other,))
                w.cluster.put(msgspec.structs.replace(known, spec=spec))
            elif action == "delete" and known.metadata.deletion_timestamp is None:
                w.cluster.delete(known, w.clock, grace_seconds=1)
            elif action == "restore":
                w.cluster.put(with_metadata(known, deletion_timestamp=None, deletion_grace_period_seconds=None))
            elif action == "remove":
                w.cluster.remove(known)
            await trio.sleep(rng.choice((0.0, 0.05, 0.3, 2.0)))
        w.runtime.fail = lambda verb: None
        await trio.sleep(2 * limits.RESTART_BACKOFF_SECONDS_MAX)
        wanted = {
            obj.metadata.uid: [obj.spec.containers[0].image]
            for obj in w.cluster.objects.values()
            if isinstance(obj, Pod)
        }
        running = {
            box.pod_uid: [each.image for each in box.containers if each.phase is ContainerPhase.RUNNING]
            for box in await w.runtime.list_sandboxes()
        }
        assert running == wanted
        assert all(map(w.cluster.ready, wanted))


async def test_change_during_a_failing_write_is_retried_at_once(autojump_clock: MockClock) -> None:
    async with world() as w:
        write = w.host.write_files

        async def refuse(pod_uid: str, volume: str, files: Mapping[str, VolumeFile], in_memory: bool) -> str:
            if files["a"].data == b"0":
                w.cluster.put(msgspec.structs.replace(CONFIG, data={"a": "1"}))
                await trio.sleep(0.2)  # let the change reach the node
                raise VolumeFailed("it is too large")
            return await write(pod_uid, volume, files, in_memory)

        w.host.write_files = refuse  # type: ignore[method-assign]
        w.cluster.put(CONFIG)
        w.cluster.put(pod(containers=(container(),), volumes=VOLUMES[:1]))
        started = trio.current_time()
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        assert trio.current_time() - started < 1


def test_stale_inspection_never_revives_an_exited_container() -> None:
    """Two inspections can be in progress at once, and the older one can finish last."""
    running = RuntimeContainer(
        id="c1", name="main", attempt=0, phase=ContainerPhase.RUNNING, image=IMAGE, created_at=dt.datetime.now(dt.UTC)
    )
    ended = msgspec.structs.replace(running, phase=ContainerPhase.EXITED)
    assert ObservedPod().with_state(ended).with_state(running).latest("main") == ended


@pytest.mark.parametrize("policy", ["Always", "Never"])
@pytest.mark.parametrize("moment", ["at once", "while it ends", "when it has ended", "when it is gone"])
async def test_deleted_pod_starts_again_when_restored(autojump_clock: MockClock, policy: str, moment: str) -> None:
    """This happens when a backup is restored."""
    async with world() as w:
        web = pod(restart_policy=policy)
        w.cluster.put(web)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        before = w.cluster.objects["Pod", "default", "web"]
        assert isinstance(before, Pod)
        (first,) = await w.running("uid-web")
        held = () if moment == "when it is gone" else ("example.com/held",)
        w.cluster.delete(with_metadata(before, finalizers=held), w.clock, grace_seconds=7)
        if moment == "while it ends":
            await trio.sleep(5)
        elif moment != "at once":
            await w.cluster.until(lambda: bool(w.cluster.finished))
        w.cluster.reported.clear()
        w.cluster.put(before)
        await trio.sleep(20)
        (second,) = await w.running("uid-web")
        assert w.cluster.ready("uid-web") and (second.id != first.id or moment == "at once")
        assert "Failed" not in [status.phase for _, _, status in w.cluster.reported]


async def test_briefly_unassigned_pod_starts_again(autojump_clock: MockClock) -> None:
    """This happens when a node gets its assignments from a lagging master."""
    async with world() as w:
        web = pod()
        w.cluster.put(web)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        w.cluster.remove(web)
        await trio.sleep(1)
        w.cluster.put(web)
        await trio.sleep(10)
        assert len(await w.running("uid-web")) == 1 and w.cluster.ready("uid-web")
