"""Tests of CSI volumes while the driver, the worker or the node fails."""

from __future__ import annotations

import pytest

from tests.cluster.api import NODES, is_live, is_ready, until
from tests.cluster.manifests import container, pod
from tests.cluster.plugins.drivers import NAME, restart_worker, wait_for_text
from tests.cluster.volumes.objects import ended, gone, inside, mount, of_claim, runs, user

pytestmark = pytest.mark.slow

MOUNT_CALLS = ("NodeStageVolume", "NodePublishVolume", "NodeUnpublishVolume", "NodeUnstageVolume")


def reports(here, name, text):
    here.pod_when(name, f"reports {text!r}", lambda each: text in each["status"].get("message", ""))


def mounts_of(cluster, volume):
    lines = cluster.lab["w1"].run(["cat", "/proc/self/mountinfo"]).stdout.splitlines()
    return [line for line in lines if f"/data/{volume}" in line]


def wait_released(cluster, storage, volume):
    until("the volume is detached", lambda: storage.attached_to(volume), holds=lambda nodes: not nodes)
    assert mounts_of(cluster, volume) == []


@pytest.mark.parametrize("victim", ["driver", "worker"])
def test_lifecycle_survives_a_kill_before_and_after_every_call(cluster, here, storage, driver, victim):
    def kill_around(*methods):
        for point in (f"{when}-{method}" for method in methods for when in ("before", "after")):
            assert driver.wait_paused() == point
            assert storage.attached_to(victim) == ["w1"]
            if victim == "worker":
                restart_worker(cluster)
            else:
                driver.kill()
                driver.start()

    driver.pause_at(*(f"{when}-{each}" for each in (*MOUNT_CALLS, "NodeExpandVolume") for when in ("before", "after")))
    storage.create_claim(victim)
    main = container(volumeMounts=[mount(victim, "/data", subPath="part")])
    here.create(pod(victim, main, volumes=[of_claim(victim)], nodeName="w1", tolerations=[{"operator": "Exists"}]))
    kill_around("NodeStageVolume", "NodePublishVolume")
    runs(here, victim)
    inside(cluster, here, victim, "echo precious >/data/f")
    storage.resize(victim, "32Mi")
    kill_around("NodeExpandVolume")
    grown = here.when(
        "PersistentVolumeClaim", victim, "has grown", lambda each: each["status"]["capacity"] == {"storage": "32Mi"}
    )
    assert "allocatedResourceStatuses" not in grown["status"]
    assert driver.calls("NodeExpandVolume")[-1]["size"] == {"value": str(32 << 20)}
    assert runs(here, victim)["status"]["containerStatuses"][0]["restartCount"] == 0
    here.delete("Pod", victim)
    kill_around("NodeUnpublishVolume", "NodeUnstageVolume")
    gone(here, "Pod", victim)
    wait_released(cluster, storage, victim)
    assert (storage.directory / f"data/{victim}/part/f").read_text() == "precious\n"


def test_missing_hanging_and_failing_drivers_are_explained_and_delay_no_other_pod(cluster, here, storage, driver):
    storage.create_claim("failing")
    here.create(user("failing", "failing", nodeName="w1"))
    runs(here, "failing")
    (driver.directory / "fail-NodeUnpublishVolume").write_text("100% busy: Gerät")
    here.delete("Pod", "failing")
    driver.pause_at("after-NodeStageVolume")
    storage.create_claim("hanging")
    storage.create_claim("missing", {"driver": "missing.example.com"})
    here.create(user("hanging", "hanging", nodeName="w1"), user("missing", "missing", nodeName="w1"))
    driver.wait_paused()
    storage.create_claim("bystander")
    here.create(user("bystander", "bystander", nodeName="w1"))
    runs(here, "bystander")
    reasons = {
        "failing": "failed in NodeUnpublishVolume: rpc error: code = Internal desc = 100% busy: Gerät",
        "missing": "CSI driver missing.example.com is not registered on this node",
        "hanging": f"waiting for CSI driver {NAME} to finish NodeStageVolume",
    }
    for name, reason in reasons.items():
        wait_for_text(cluster, reason, "why", f"pod/{name}")
    for reason in reasons.values():
        wait_for_text(cluster, reason, "status")
    ended(here, "missing")
    # The worker never learns that staging succeeded, and no longer sees the pod or its volume after the restart.
    cluster.kill("w1", "worker")
    here.delete("Pod", "hanging", gracePeriodSeconds=0)
    (driver.directory / "fail-NodeUnpublishVolume").unlink()
    cluster.start_worker("w1")
    wait_released(cluster, storage, "hanging")
    wait_released(cluster, storage, "failing")
    ended(here, "bystander")


def test_volume_is_mounted_again_after_a_reboot_and_leaves_a_lost_node_only_when_fenced(cluster, here, storage, driver):
    def boot():
        cluster.lab["w1"].boot()
        driver.start()
        cluster.start_worker("w1")

    storage.create_claim("moving")
    here.create(user("old", "moving", nodeName="w1", tolerations=[{"operator": "Exists"}]))
    runs(here, "old")
    inside(cluster, here, "old", "echo precious >/data/f")
    cluster.lab["w1"].power_off()
    boot()
    here.pod_when(
        "old", "has restarted", lambda each: is_live(each) and each["status"]["containerStatuses"][0]["restartCount"]
    )
    assert inside(cluster, here, "old", "cat /data/f") == "precious"
    cluster.lab["w1"].power_off()
    here.delete("Pod", "old", gracePeriodSeconds=0)
    here.create(user("new", "moving", nodeName="w2"))
    reports(here, "new", "orchestr8 node fence w1")
    assert storage.attached_to("moving") == ["w1"]
    cluster.cli("node", "fence", "w1")
    runs(here, "new")
    assert inside(cluster, here, "new", "cat /data/f") == "precious"
    calls_before = len(driver.calls(*MOUNT_CALLS))
    boot()  # its saved assignments still have the old pod
    until(
        "w1 has released the volume",
        lambda: cluster.api.get(f"{NODES}/w1"),
        holds=lambda node: is_ready(node) and not node["status"].get("volumesInUse"),
    )
    assert [each["method"] for each in driver.calls(*MOUNT_CALLS)[calls_before:]] == list(MOUNT_CALLS[2:])
    cluster.cli("node", "unfence", "w1")
    ended(here, "new")
