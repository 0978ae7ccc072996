"""An operation refuses to stop a serving pod that could not start again, and refuses nothing else."""

from __future__ import annotations

import json
import re

import trio

from orchestr8.api.images.loaded_image import PRIVATE_TO
from orchestr8.api.machinery import quantity
from orchestr8.master.whatif import restarts
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.shop import VOLUME, deploy, served

CLAIM = "shop-data"


def other_node(node):
    return {"w1": "w2", "w2": "w1"}[node]


def pod_of(cluster):
    (pod,) = (each for each in cluster.pods("shop-") if each.is_ready)
    return pod


async def refusal(cluster, line):
    """Return the message of a command that must fail without touching the pod."""
    uid = pod_of(cluster).metadata.uid
    message = await cluster.fail(line)
    assert "deployment/shop was not stopped" in message and pod_of(cluster).metadata.uid == uid, message
    return message


async def request_memory(cluster, amount):
    await cluster.run(f"set resources deploy/shop --requests memory={amount}")
    await cluster.run("rollout status deploy/shop")


async def fill(cluster, node, free):
    """Leave the node with a few MiB of memory."""
    allocatable = json.loads(await cluster.run(f"get node {node} -o json"))["status"]["allocatable"]["memory"]
    mebibytes = int(quantity.parse(allocatable)) // 2**20 - free
    container = {"name": "a", "image": "registry.test/shop:v1", "resources": {"requests": {"memory": f"{mebibytes}Mi"}}}
    spec = {"nodeName": node, "containers": [container]}
    await cluster.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": f"filler-{node}"}, "spec": spec})


async def test_every_operation_refuses_a_cordon_and_works_after_the_printed_fix(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v1", VOLUME))
        await cluster.set_backup_target()
        await cluster.run(f"volume backup {CLAIM}")
        own = pod_of(cluster).spec.node_name
        for node, line in (
            (own, deploy(cluster, "v2")),
            (own, "rollback deploy/shop --with-data --yes"),
            (own, deploy(cluster, "v3", "--release-command true")),
            (own, f"volume restore {CLAIM} --from latest --yes"),
            (other_node(own), f"volume move {CLAIM} --to {other_node(own)} --stop-pods"),
            (other_node(own), f"volume move {CLAIM} --to {own} --stop-pods"),  # only its undo needs that node
        ):
            await cluster.run(f"cordon {node}")
            message = await refusal(cluster, line)
            assert re.findall(r"orchestr8 (uncordon \w+)", message) == [f"uncordon {node}"], message
            assert ("after an undo" in message) == (f"--to {own}" in line)
            await cluster.run(f"uncordon {node}")
            await cluster.run(line)
            await cluster.run("rollout status deploy/shop")


async def test_edit_on_a_cordoned_node_is_refused_only_if_it_would_strand_an_application(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        for version in ("v1", "v2"):
            await cluster.run(deploy(cluster, version, VOLUME))
        pod = pod_of(cluster)
        await cluster.run(f"cordon {pod.spec.node_name}")
        for line in ("set env deploy/shop A=b", "rollout restart deploy/shop", "rollout undo deploy/shop"):
            assert f"orchestr8 uncordon {pod.spec.node_name}" in await cluster.fail(line, 4), line
        for line in ("scale deploy/shop --replicas 2", "rollout pause deploy/shop", "set env deploy/shop A=b"):
            await cluster.run(line)
        assert "cordoned node" in await cluster.fail("rollout resume deploy/shop", 4)
        assert pod_of(cluster).metadata.uid == pod.metadata.uid

        await cluster.run("label deploy/shop orchestr8.io/application-")  # like a manifest from elsewhere
        await cluster.run("rollout resume deploy/shop")


async def test_taint_memory_and_quota_are_named(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v1", VOLUME))
        await request_memory(cluster, "100Mi")
        other = other_node(own := pod_of(cluster).spec.node_name)

        await cluster.run(f"taint node {own} repair=yes:NoSchedule")
        assert f"tolerated repair=yes:NoSchedule on {own}" in await refusal(cluster, deploy(cluster, "v2"))
        assert f"`orchestr8 taint node {own} repair-`" in await cluster.fail("set env deploy/shop A=b", 4)
        await cluster.run(f"taint node {own} repair-")

        await fill(cluster, other, free=40)
        message = await refusal(cluster, f"volume move {CLAIM} --to {other} --stop-pods")
        assert re.search(rf"It would fit if: {other} had [\d.]+Mi more memory To accept", message)

        await cluster.run("create quota small --hard pods=1")
        message = await refusal(cluster, deploy(cluster, "v2"))
        assert "exceeded quota: small" in message and re.search(r"To fix it: orchestr8 .*small", message)


async def test_replacement_may_use_what_the_old_pod_frees(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v1", VOLUME))
        await request_memory(cluster, "100Mi")
        await fill(cluster, pod_of(cluster).spec.node_name, free=100)
        await cluster.run("create quota exact --hard pods=2")
        await cluster.run(deploy(cluster, "v2"))
        await cluster.run("scale deploy/shop --replicas 3")  # the other pods can never start
        await cluster.run("rollback deploy/shop --with-data --yes")
        await cluster.wait_for("v1 serves", lambda: served(cluster) == ["v1"])


async def test_rollback_to_a_built_image_that_is_gone_is_refused(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v1", VOLUME))
        await cluster.run(f"set image deploy/shop shop={cluster.push('localhost/default/shop:0123456789abcdef')}")
        await cluster.run("rollout status deploy/shop")
        await cluster.run(deploy(cluster, "v2"))
        uid = pod_of(cluster).metadata.uid
        message = await cluster.fail("rollback deploy/shop --with-data --to-revision 2 --yes", 4)
        assert "nothing was changed" in message and pod_of(cluster).metadata.uid == uid
        assert "no longer has this built image" in message and "orchestr8 deploy DIRECTORY --name shop" in message


async def test_rollback_to_an_image_of_another_namespace_is_refused(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v1", VOLUME))
        await cluster.run(f"set image deploy/shop shop={(image := cluster.push('localhost/bank/shop:1'))}")
        await cluster.run("rollout status deploy/shop")
        await cluster.run(deploy(cluster, "v2"))
        await cluster.run("create namespace bank")
        blobs = [{"digest": f"sha256:{each * 64}", "sizeBytes": 1} for each in "abc"]
        spec = {"names": [image], "blobs": blobs, "source": "w1"}
        metadata = {"name": "private", "annotations": {PRIVATE_TO: "bank"}}
        await cluster.apply(
            {"apiVersion": "orchestr8.io/v1", "kind": "LoadedImage", "metadata": metadata, "spec": spec}
        )
        uid = pod_of(cluster).metadata.uid
        message = await cluster.fail("rollback deploy/shop --with-data --to-revision 2 --yes", 4)
        assert "it is private to another namespace" in message and pod_of(cluster).metadata.uid == uid


async def test_site_that_is_down_is_not_refused(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v1", VOLUME))
        pod = pod_of(cluster)
        await cluster.run(f"cordon {pod.spec.node_name}")
        await cluster.run(f"delete pod {pod.metadata.name}")
        await cluster.run(f"volume move {CLAIM} --to {other_node(pod.spec.node_name)} --stop-pods")
        assert served(cluster) == ["v1"]


async def test_operation_continues_if_the_simulation_takes_too_long(tmp_path, autojump_clock, monkeypatch):
    async def stall(trial):
        await trio.sleep_forever()

    monkeypatch.setattr(restarts.Trial, "begin", stall)
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v1", VOLUME))
        await cluster.run(deploy(cluster, "v2"))
        assert served(cluster) == ["v2"]
