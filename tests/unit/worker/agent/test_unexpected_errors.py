"""Injects an exception into each kind of the agent's work. Only its object may fail, and it must recover."""

from __future__ import annotations

from functools import partial

import msgspec
import pytest
import trio

from orchestr8.api.fields import change
from orchestr8.api.images.builds import BUILD_LABEL, BuildParams
from orchestr8.api.meta import LabelSelector, ObjectMeta, with_metadata
from orchestr8.api.network import allowed_traffic
from orchestr8.api.network.allowed_traffic import PodPolicy
from orchestr8.api.network.policy import NetworkPolicy, NetworkPolicySpec
from orchestr8.api.pods.pod import ExecAction, Probe, ResourceRequirements
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.rpc.service import RpcService
from orchestr8.worker.agent.agent import run_on
from orchestr8.worker.agent.deleted_logs import DeletedLogs
from orchestr8.worker.agent.eviction import local_storage
from orchestr8.worker.agent.images.manager import ImageManager
from orchestr8.worker.agent.images.prefetch import ImagePrefetcher
from orchestr8.worker.agent.node.builds.files import BuildFiles
from orchestr8.worker.agent.node.builds.service import BuildService, BuildTools
from orchestr8.worker.agent.node.usage import UsageReporter
from orchestr8.worker.agent.pods import allocation, pod_task, status_publisher, sync
from orchestr8.worker.agent.pods.container_steps import ContainerSteps
from orchestr8.worker.agent.pods.create_step import CreateStep
from orchestr8.worker.agent.pods.executor import PodSteps
from orchestr8.worker.agent.storage.trash_keeper import TrashKeeper
from orchestr8.worker.agent.volumes.pod_volumes import PodVolumes
from orchestr8.worker.network.services import ports
from tests.support.agent.world import container, pod, world
from tests.support.errors import Bug
from tests.support.network.services.ports import service

_PROBE = Probe(exec=ExecAction(command=("sh", "-c", "exit 0")))
BAD = pod("bad", containers=(change(container("bad", readiness_probe=_PROBE), image="r.lab/bad:1"),))


def reports(w):
    return [message for _, message in w.cluster.events if "internal error" in message]


@pytest.mark.parametrize(
    ("owner", "function", "task"),
    [
        (allocation, "initial_allocation", "the admission of a pod"),
        (sync, "decide", "a pod's reconcile"),
        (status_publisher, "pod_status", "a pod's reconcile"),
        (PodVolumes, "prepare", "the pod step PrepareFiles"),
        (PodSteps, "prepare_sandbox", "the pod step PrepareSandbox"),
        (PodSteps, "attach", "the pod step AttachNetwork"),
        (ImageManager, "_pull_once", "an image pull"),
        (CreateStep, "create", "the pod step CreateContainer"),
        (ContainerSteps, "start", "the pod step StartContainer"),
        (pod_task, "run_handler", "a probe"),
    ],
)
async def test_only_the_pod_fails_and_it_recovers(
    autojump_clock, monkeypatch, unexpected_errors, owner, function, task
):
    bug = Bug(monkeypatch, owner, function, "bad")
    async with world() as w:
        w.cluster.put(BAD)
        w.cluster.put(pod("good"))
        await trio.sleep(60)
        assert w.cluster.ready("uid-good") and not w.cluster.ready("uid-bad")
        assert reports(w) and all(f"in {task} (RecursionError)" in each for each in reports(w))
        assert 2 <= len(bug.times) <= 20
        bug.is_fixed = True
        await w.cluster.until(lambda: w.cluster.ready("uid-bad"))
    assert set(unexpected_errors.take()) == {task}


async def test_failing_step_does_not_delay_the_deletion_of_its_pod(autojump_clock, monkeypatch, unexpected_errors):
    Bug(monkeypatch, ContainerSteps, "start")
    Bug(monkeypatch, DeletedLogs, "keep")
    async with world() as w:
        w.cluster.put(BAD)
        await trio.sleep(70)
        w.cluster.delete(BAD, w.clock)
        await trio.sleep(2)
        assert w.cluster.finished == ["uid-bad"]
    assert set(unexpected_errors.take()) == {"the pod step StartContainer", "saving a deleted pod's log"}


async def test_failing_measurement_does_not_protect_other_pods_from_eviction(
    autojump_clock, monkeypatch, unexpected_errors
):
    Bug(monkeypatch, local_storage.LocalStorageEviction, "_check", "uid-bad")
    limited = container(resources=ResourceRequirements(limits={"ephemeral-storage": "1Mi"}))
    async with world() as w:
        for name in ("bad", "greedy"):
            w.cluster.put(pod(name, containers=(limited,)))
        w.runtime.stats.written["uid-greedy"] = 1 << 30
        await w.cluster.until(lambda: w.cluster.phase("uid-greedy") == "Failed")
        assert w.cluster.ready("uid-bad") and reports(w)
    assert set(unexpected_errors.take()) == {"a measurement of ephemeral storage"}


@pytest.mark.parametrize(
    ("owner", "function", "task"),
    [
        (UsageReporter, "run", "usage measurement"),
        (TrashKeeper, "run", "the volume trash"),
        (ImagePrefetcher, "changed", "an update of the assignments"),
    ],
)
async def test_node_task_is_reported_and_retried(autojump_clock, monkeypatch, unexpected_errors, owner, function, task):
    bug = Bug(monkeypatch, owner, function)
    async with world() as w:
        w.cluster.put(pod())
        await trio.sleep(5)
        assert w.cluster.ready("uid-web") and reports(w) and len(bug.times) > 1
    assert set(unexpected_errors.take()) == {task}


async def test_every_stream_fails_alone(autojump_clock, monkeypatch, unexpected_errors):
    services, include = [], RpcService.include
    monkeypatch.setattr(RpcService, "include", lambda own, other: services.append(own) or include(own, other))

    async def recurse(peer, params, stream):
        raise RecursionError

    async with world() as w:
        await w.cluster.until(lambda: bool(w.cluster.heartbeats))
        session, streams = w.connection(), services[-1].streams
        assert {"pod.logs", "pod.exec", "volume.read", "backup.verify", "snapshot.create", "trash.list"} < set(streams)
        for name in streams:
            streams[name] = recurse
            with pytest.raises(Orchestr8Error, match=f"internal error occurred in {name}"):
                async with session.stream(name) as stream:
                    await stream.receive()
        w.cluster.put(pod())
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        assert w.connection() is session
    assert unexpected_errors.take() == list(streams)


async def test_failed_build_tells_its_client_and_frees_the_node(
    autojump_clock, monkeypatch, unexpected_errors, tmp_path
):
    async def build(service, request, task, stream):
        files.workspace("default").mkdir(parents=True)  # fails unless the previous build was cleaned up
        if "bad" in request.dockerfile:
            raise RecursionError
        raise BadRequest("the next build has run")

    async def result(dockerfile):
        params = BuildParams(pod_uid="uid-build", context=f"sha256:{'0' * 64}", dockerfile=dockerfile)
        async with w.connection().stream("image.build", msgspec.to_builtins(params)) as stream:
            return await stream.receive()

    files = BuildFiles(tmp_path)
    monkeypatch.setattr(BuildService, "_build", build)
    monkeypatch.setattr("tests.support.agent.world.run_on", partial(run_on, build_tools=BuildTools(None, files)))
    limited = container(resources=ResourceRequirements(limits={"cpu": "1", "memory": "1Gi"}))
    async with world() as w:
        w.cluster.put(with_metadata(pod("build", containers=(limited,)), labels={BUILD_LABEL: ""}))
        await w.cluster.until(lambda: w.cluster.ready("uid-build"))
        with pytest.raises(Orchestr8Error, match=r"internal error occurred in image\.build"):
            await result("FROM bad")
        assert (await result("FROM good"))["error"] == "the next build has run"
    assert unexpected_errors.take() == ["image.build"]


async def test_only_the_service_loses_its_rules(autojump_clock, monkeypatch, unexpected_errors):
    Bug(monkeypatch, ports, "_service_ports", "name='bad'")
    async with world() as w:
        w.cluster.put(service("bad", "10.96.0.5"))
        w.cluster.put(service("good", "10.96.0.6"))
        await trio.sleep(5)
        assert {port.cluster_ip for port in w.network.ports} == {"10.96.0.6"}
        assert reports(w) and all("/bad: " in each for each in reports(w))
    assert set(unexpected_errors.take()) == {"the translation of a Service"}


async def test_pod_whose_policies_fail_is_denied_all_traffic(autojump_clock, monkeypatch, unexpected_errors):
    spec = NetworkPolicySpec(pod_selector=LabelSelector(), policy_types=("Ingress",))
    async with world() as w:
        w.cluster.put(BAD)
        await w.cluster.until(lambda: w.cluster.ready("uid-bad"))
        bug = Bug(monkeypatch, allowed_traffic, "_pod_policy", "uid-bad")
        for namespace in ("default", "other"):
            w.cluster.put(NetworkPolicy(metadata=ObjectMeta(name="deny", namespace=namespace), spec=spec))
        w.cluster.put(with_metadata(pod("good"), namespace="other"))
        await w.cluster.until(lambda: w.cluster.ready("uid-good") and bool(reports(w)))
        assert w.network.policies.pods == (PodPolicy("uid-bad", (), ()), PodPolicy("uid-good", (), None))
        bug.is_fixed = True
        await trio.sleep(15)
        assert w.network.policies.pods[0] == PodPolicy("uid-bad", (), None)
    assert set(unexpected_errors.take()) == {"the translation of network policies"}
