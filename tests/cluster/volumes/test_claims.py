"""Tests of claims: binding on the first pod's node, persistence across pods, and deletion of their data."""

from __future__ import annotations

from tests.cluster.api import is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.manifests import FOR_EVER, container, pod
from tests.cluster.space import Object, Space
from tests.cluster.volumes.objects import (
    claim,
    directory_on,
    ended,
    event_when,
    gone,
    has_ended,
    host,
    inside,
    mount,
    node_of,
    output,
    runs,
    user,
    volume_of,
)


def test_data_outlives_its_pod_and_the_next_pod_runs_on_that_node(cluster: Cluster, here: Space) -> None:
    here.create(claim("kept"))
    event_when(here, "kept", "WaitForFirstConsumer", "waiting for first consumer")
    here.create(user("writer", "kept", "echo precious > /data/f; ls -ld /data", restartPolicy="Never"))
    assert output(cluster, here, "writer")[0].startswith("drwxrwxrwx")
    volume = volume_of(here, "kept")
    home = here.get("Pod", "writer")["spec"]["nodeName"]
    assert node_of(volume) == home and directory_on(host(cluster, home), volume)
    ended(here, "writer")
    other = next(each.name for each in cluster.workers if each.name != home)
    spread = {
        "preferredDuringSchedulingIgnoredDuringExecution": [
            {
                "weight": 100,
                "preference": {
                    "matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [other]}]
                },
            }
        ]
    }
    here.create(user("reader", "kept", "cat /data/f", restartPolicy="Never", affinity={"nodeAffinity": spread}))
    assert output(cluster, here, "reader") == ["precious"]
    assert here.get("Pod", "reader")["spec"]["nodeName"] == home, "the pod was placed away from its data"
    shown = cluster.kubectl("get", "pvc,pv,sc", "-n", here.name)
    assert "kept" in shown and "Bound" in shown and "local (default)" in shown and "16Mi" in shown
    ended(here, "reader")
    here.delete("PersistentVolumeClaim", "kept")
    gone(here, "PersistentVolumeClaim", "kept")
    until(
        "the directory and the volume are deleted",
        lambda: (directory_on(host(cluster, home), volume), _names(cluster)),
        holds=lambda left: not left[0] and volume["metadata"]["name"] not in left[1],
    )


def _names(cluster: Cluster) -> set[str]:
    return {each["metadata"]["name"] for each in cluster.api.items("/api/v1/persistentvolumes")}


def test_data_survive_the_death_of_the_worker_and_of_its_host(cluster: Cluster, here: Space) -> None:
    here.create(claim("lasting"), user("lives", "lasting"))
    before = runs(here, "lives")
    worker = host(cluster, before["spec"]["nodeName"])
    inside(cluster, here, "lives", "echo precious > /data/f; sync")
    cluster.kill(worker.name, "worker")
    cluster.start_worker(worker.name)
    _reads_precious(cluster, here)
    worker.power_off()
    worker.boot()
    cluster.start_worker(worker.name)
    after = here.pod_when(
        "lives",
        "runs again after the reboot",
        lambda p: is_live(p) and p["status"]["containerStatuses"][0]["restartCount"] > 0,
    )
    assert after["metadata"]["uid"] == before["metadata"]["uid"]
    _reads_precious(cluster, here)
    ended(here, "lives")
    here.delete("PersistentVolumeClaim", "lasting")


def _reads_precious(cluster: Cluster, here: Space) -> None:
    """Wait until the pod can be reached again through its reconnected worker and reads what it wrote."""
    until(
        "the pod reads what it wrote",
        lambda: inside(cluster, here, "lives", "cat /data/f", check=False),
        holds=lambda text: text == "precious",
        seconds=30,
    )


def test_a_claim_in_use_is_kept_and_one_with_retain_keeps_its_data(cluster: Cluster, here: Space) -> None:
    retaining = {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": "retaining"},
        "provisioner": "orchestr8.io/local",
        "reclaimPolicy": "Retain",
        "volumeBindingMode": "WaitForFirstConsumer",
    }
    here.api.request("POST", "/apis/storage.k8s.io/v1/storageclasses", retaining)
    here.create(claim("retained", storageClassName="retaining"), user("holds", "retained"))
    runs(here, "holds")
    volume = volume_of(here, "retained")
    path = f"/api/v1/persistentvolumes/{volume['metadata']['name']}"
    here.delete("PersistentVolumeClaim", "retained")
    marked = here.get("PersistentVolumeClaim", "retained")
    assert marked["metadata"]["deletionTimestamp"] and marked["status"]["phase"] == "Bound"
    assert inside(cluster, here, "holds", "echo still > /data/f; cat /data/f") == "still"
    ended(here, "holds")
    gone(here, "PersistentVolumeClaim", "retained")
    until("the volume is released", lambda: here.api.get(path), holds=lambda v: v["status"]["phase"] == "Released")
    assert directory_on(host(cluster, node_of(volume)), volume)
    here.api.request("DELETE", path)
    until("the volume is gone", lambda: _names(cluster), holds=lambda left: volume["metadata"]["name"] not in left)
    here.api.request("DELETE", "/apis/storage.k8s.io/v1/storageclasses/retaining")


def test_claim_larger_than_any_disk_is_unschedulable(cluster: Cluster, here: Space) -> None:
    here.create(claim("huge", "900Ti", storageClassName=None), user("waits", "huge"))
    waiting_pod = here.pod_when("waits", "lacks storage", lambda p: "enough free storage" in str(p["status"]))
    (condition,) = [each for each in waiting_pod["status"]["conditions"] if each["type"] == "PodScheduled"]
    assert "2 node(s) did not have enough free storage" in condition["message"]
    assert "disk 900Ti" in cluster.cli("why", "waits", "-n", here.name)
    here.delete("Pod", "waits")
    here.delete("PersistentVolumeClaim", "huge")
    gone(here, "PersistentVolumeClaim", "huge")


def test_ephemeral_claim_is_created_and_deleted_with_its_pod(cluster: Cluster, here: Space) -> None:
    template = {"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}}
    main = container("echo x > /scratch/f; cat /scratch/f", volumeMounts=[mount("scratch", "/scratch")])
    volume = {"name": "scratch", "ephemeral": {"volumeClaimTemplate": template}}
    here.create(pod("brief", main, volumes=[volume], restartPolicy="Never"))
    assert output(cluster, here, "brief") == ["x"]
    generated = here.get("PersistentVolumeClaim", "brief-scratch")
    assert generated["metadata"]["ownerReferences"][0]["name"] == "brief"
    ended(here, "brief")
    gone(here, "PersistentVolumeClaim", "brief-scratch")


def test_read_write_once_pod_blocks_a_second_pod(cluster: Cluster, here: Space) -> None:
    here.create(claim("alone", accessModes=["ReadWriteOncePod"]), user("first", "alone"))
    first = runs(here, "first")
    here.create(user("second", "alone"), user("forced", "alone", nodeName=first["spec"]["nodeName"]))
    here.pod_when(
        "second", "waits for the claim", lambda p: "in use by another pod" in str(p["status"].get("conditions"))
    )
    event_when(here, "forced", "FailedMount", "already in use by another pod")
    ended(here, "forced", "first")
    runs(here, "second")
    ended(here, "second")
    here.delete("PersistentVolumeClaim", "alone")


def test_claim_binds_to_a_static_local_volume(cluster: Cluster, here: Space) -> None:
    worker = cluster.workers[1]
    worker.run(["sh", "-c", "mkdir -p /var/lib/disk1 && echo theirs > /var/lib/disk1/f"])
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [worker.name]}]}
    volume: Object = {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": "disk1"},
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "1Gi"},
            "local": {"path": "/var/lib/disk1"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
            "storageClassName": "by-hand",
        },
    }
    by_hand = {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": "by-hand"},
        "provisioner": "kubernetes.io/no-provisioner",
        "volumeBindingMode": "WaitForFirstConsumer",
    }
    here.api.request("POST", "/apis/storage.k8s.io/v1/storageclasses", by_hand)
    here.api.request("POST", "/api/v1/persistentvolumes", volume)
    here.create(
        claim("theirs", storageClassName="by-hand"), user("finds", "theirs", "cat /data/f", restartPolicy="Never")
    )
    assert output(cluster, here, "finds") == ["theirs"]
    assert here.get("Pod", "finds")["spec"]["nodeName"] == worker.name
    ended(here, "finds")
    here.delete("PersistentVolumeClaim", "theirs")
    gone(here, "PersistentVolumeClaim", "theirs")
    here.api.request("DELETE", "/api/v1/persistentvolumes/disk1")
    here.api.request("DELETE", "/apis/storage.k8s.io/v1/storageclasses/by-hand")
    assert worker.run(["cat", "/var/lib/disk1/f"]).stdout == "theirs\n", "an operator's data were deleted"


def test_lost_directory_is_never_replaced_by_an_empty_one(cluster: Cluster, here: Space) -> None:
    here.create(claim("lost"), user("before", "lost", "echo x > /data/f", restartPolicy="Never"))
    assert output(cluster, here, "before") == []
    volume = volume_of(here, "lost")
    until(
        "the volume records that its directory was created",
        lambda: volume_of(here, "lost"),
        holds=lambda v: "orchestr8.io/made" in v["metadata"]["annotations"],
    )
    ended(here, "before")
    directory = volume["spec"]["local"]["path"].removesuffix("/data")
    host(cluster, node_of(volume)).run(["rm", "-rf", directory])
    here.create(user("after", "lost"))
    event_when(here, "after", "FailedMount", "is missing from this node's disk")
    ended(here, "after")
    here.delete("PersistentVolumeClaim", "lost")
    gone(here, "PersistentVolumeClaim", "lost")


def test_claim_can_be_expanded(cluster: Cluster, here: Space) -> None:
    here.create(claim("growing"), user("grows", "growing", "true", restartPolicy="Never"))
    here.pod_when("grows", "has finished", has_ended)
    here.patch("PersistentVolumeClaim", "growing", {"spec": {"resources": {"requests": {"storage": "32Mi"}}}})
    here.when("PersistentVolumeClaim", "growing", "has grown", lambda c: c["status"]["capacity"] == {"storage": "32Mi"})
    event_when(here, "growing", "FileSystemResizeSuccessful", "32Mi")
    ended(here, "grows")
    here.delete("PersistentVolumeClaim", "growing")


def test_each_pod_of_a_stateful_set_keeps_data_of_its_own(cluster: Cluster, here: Space) -> None:
    def wait_for_log(name: str, expected: str) -> None:
        """Wait for the file's contents, because a pod is ready before its script has written anything."""
        until(
            f"the log of {name} is {expected!r}",
            lambda: inside(cluster, here, name, "cat /data/log", check=False),
            holds=lambda text: text == expected,
        )

    main = container("hostname >> /data/log; " + FOR_EVER, volumeMounts=[mount("data", "/data")])
    labels = {"app": "db"}
    here.create(
        {
            "apiVersion": "apps/v1",
            "kind": "StatefulSet",
            "metadata": {"name": "db"},
            "spec": {
                "replicas": 2,
                "podManagementPolicy": "Parallel",
                "serviceName": "db",
                "selector": {"matchLabels": labels},
                "template": {
                    "metadata": {"labels": labels},
                    "spec": {"containers": [main], "terminationGracePeriodSeconds": 1},
                },
                "volumeClaimTemplates": [claim("data", storageClassName=None)],
            },
        }
    )
    here.live_pods("db", 2)
    wait_for_log("db-1", "db-1")
    first = here.get("Pod", "db-1")
    here.delete("Pod", "db-1", gracePeriodSeconds=1)
    here.pod_when("db-1", "runs again", lambda p: is_live(p) and p["metadata"]["uid"] != first["metadata"]["uid"])
    wait_for_log("db-1", "db-1\ndb-1")
    wait_for_log("db-0", "db-0")
    assert here.get("Pod", "db-1")["spec"]["nodeName"] == node_of(volume_of(here, "data-db-1"))
    here.delete("StatefulSet", "db")
    gone(here, "Pod", "db-0", "db-1")
    assert {each["metadata"]["name"] for each in here.objects("PersistentVolumeClaim")} >= {"data-db-0", "data-db-1"}
