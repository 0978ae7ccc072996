"""Tests of a container's image, environment, volumes, limits and network, and of logs and exec."""

from __future__ import annotations

import base64
from collections.abc import Iterator
from functools import partial

import pytest

from tests.cluster import containers
from tests.cluster.api import is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.lab import LabFailed
from tests.cluster.lab.lab import REGISTRY
from tests.cluster.lab.registry import BUSYBOX
from tests.cluster.manifests import FOR_EVER, config_map, container, pod
from tests.cluster.space import Object, Space, space
from tests.support.volumes.searches import SKIP_EMPTY_SPACE

MIB = 1024 * 1024


@pytest.fixture(scope="module")
def here(shared_cluster: Cluster) -> Iterator[Space]:
    with space(shared_cluster.api, "inputs") as namespace:
        namespace.create(config_map("settings", colour="green", size="big"))
        namespace.create(secret("password", word="hunter2"))
        yield namespace


def secret(name: str, **data: str) -> Object:
    coded = {key: base64.b64encode(value.encode()).decode() for key, value in data.items()}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": coded}


def output_lines(cluster: Cluster, here: Space, name: str) -> list[str]:
    """Wait for a pod to succeed, and return its output lines."""
    done = here.pod_when(name, "has finished", lambda p: p["status"]["phase"] in ("Succeeded", "Failed"))
    text = cluster.kubectl("logs", "-n", here.name, name)
    assert done["status"]["phase"] == "Succeeded", f"{done['status']}\n{text}"
    return text.splitlines()


def last_termination(pod: Object) -> Object:
    """Return the terminated state of the previous container, or {} if there was none."""
    terminated: Object = pod["status"]["containerStatuses"][0].get("lastState", {}).get("terminated", {})
    return terminated


def waiting_for(pod: Object) -> str:
    """Return the waiting reason of the pod's first container, or "" if it is not waiting."""
    statuses = pod["status"].get("containerStatuses") or [{"state": {}}]
    return str(statuses[0]["state"].get("waiting", {}).get("reason", ""))


# -- environment --------------------------------------------------------------------------------------------------


@pytest.mark.conformance("Environment variables, expansion")
def test_the_environment_comes_from_values_maps_secrets_and_fields(cluster: Cluster, here: Space) -> None:
    env = [
        {"name": "PLAIN", "value": "plain"},
        {"name": "JOINED", "value": "$(PLAIN)-$(COLOUR)-$$(PLAIN)"},
        {"name": "COLOUR", "valueFrom": {"configMapKeyRef": {"name": "settings", "key": "colour"}}},
        {"name": "WORD", "valueFrom": {"secretKeyRef": {"name": "password", "key": "word"}}},
        {"name": "NONE", "valueFrom": {"configMapKeyRef": {"name": "nothing", "key": "x", "optional": True}}},
        {"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
        {"name": "APP", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['app']"}}},
        {"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}},
        {"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
        {"name": "MEMORY", "valueFrom": {"resourceFieldRef": {"resource": "limits.memory", "divisor": "1Mi"}}},
    ]
    names = "PLAIN COLOUR WORD POD APP NODE POD_IP MEMORY pre_size JOINED KUBERNETES_SERVICE_HOST"
    script = " ".join(["echo", *(f'"${name}"' for name in names.split()), '"${NONE-unset}"'])
    main = container(
        script,
        env=[env[0], *env[2:], env[1]],
        envFrom=[{"prefix": "pre_", "configMapRef": {"name": "settings"}}],
        resources={"limits": {"memory": "32Mi"}},
    )
    here.create(pod("env", main, restartPolicy="Never"))
    (line,) = output_lines(cluster, here, "env")
    status = here.get("Pod", "env")
    node, ip = status["spec"]["nodeName"], status["status"]["podIP"]
    assert line == f"plain green hunter2 env env {node} {ip} 32 big plain-green-$(PLAIN) 10.96.0.1 unset"


@pytest.mark.three_masters
def test_secrets_are_encrypted_on_disk_before_and_after_key_rotation(cluster: Cluster, here: Space) -> None:
    def files_with_secret() -> dict[str, str]:
        """Return each host's files that contain the Secret's value, in plaintext or base64."""
        state = "/var/lib/orchestr8/master/raft", "/var/lib/orchestr8/worker/assignments"
        search = ["grep", "-rlE", *SKIP_EMPTY_SPACE, "hunter2|aHVudGVyMg", *state]
        return {host.name: host.run(search, check=False).stdout for host in (*cluster.masters, *cluster.workers)}

    assert not any(files_with_secret().values())
    assert "State on disk: encrypted, key 1" in cluster.cli("status")
    assert "now encrypt their state with key 2" in cluster.cli("secrets", "rotate-key")
    assert "State on disk: encrypted, key 2" in cluster.cli("status")
    assert not any(files_with_secret().values())
    worker = cluster.workers[0]
    until(
        "the worker has a new key too",
        lambda: worker.run(["cat", "/var/lib/orchestr8/worker/pki/encryption.keys"]).stdout,
        holds=lambda keys: keys.startswith("2 ") and keys.count("\n") == 1,
    )


def test_pod_waits_for_a_missing_config_map(cluster: Cluster, here: Space) -> None:
    source = [{"name": "LATE", "valueFrom": {"configMapKeyRef": {"name": "late", "key": "word"}}}]
    here.create(pod("waits", container("echo $LATE", env=source), restartPolicy="Never"))
    here.pod_when("waits", "waits", lambda p: waiting_for(p) == "CreateContainerConfigError")
    here.create(config_map("late", word="at last"))
    assert output_lines(cluster, here, "waits") == ["at last"]


# -- volumes ------------------------------------------------------------------------------------------------------


def test_volumes_of_every_kind(cluster: Cluster, here: Space) -> None:
    volumes = [
        {"name": "map", "configMap": {"name": "settings"}},
        {"name": "one", "configMap": {"name": "settings", "items": [{"key": "size", "path": "deep/size"}]}},
        {"name": "secret", "secret": {"secretName": "password", "defaultMode": 0o400}},
        {"name": "scratch", "emptyDir": {}},
        {"name": "memory", "emptyDir": {"medium": "Memory"}},
        {"name": "host", "hostPath": {"path": "/etc/hostname", "type": "File"}},
    ]
    mounts = [
        {"name": "map", "mountPath": "/map"},
        {"name": "one", "mountPath": "/one"},
        {"name": "secret", "mountPath": "/secret"},
        {"name": "scratch", "mountPath": "/scratch"},
        {"name": "memory", "mountPath": "/memory"},
        {"name": "host", "mountPath": "/host", "readOnly": True},
    ]
    script = """
cat /map/colour; echo; cat /one/deep/size; echo; cat /secret/word; echo
stat -L -c %a /secret/word
echo kept >/scratch/file && cat /scratch/file
grep -c ' /memory tmpfs ' /proc/mounts; grep -c ' /secret tmpfs ' /proc/mounts
cat /host
echo no 2>/dev/null >/host || echo read-only
echo no 2>/dev/null >/map/colour || echo read-only
"""
    here.create(pod("volumes", container(script, volumeMounts=mounts), volumes=volumes, restartPolicy="Never"))
    lines = output_lines(cluster, here, "volumes")
    node = here.get("Pod", "volumes")["spec"]["nodeName"]
    assert lines == ["green", "big", "hunter2", "400", "kept", "1", "1", node, "read-only", "read-only"]


@pytest.mark.conformance("Kubelet, log output, default")
def test_containers_share_the_network_and_see_config_map_updates(cluster: Cluster, here: Space) -> None:
    here.create(config_map("page", **{"index.html": "old"}))
    page = {"name": "page", "configMap": {"name": "page"}}
    at = [{"name": "page", "mountPath": "/www"}]
    server = {"name": "server", "image": BUSYBOX, "command": ["httpd", "-f", "-p", "8080", "-h", "/www"]}
    main = container(f"hostname; {FOR_EVER}")
    here.create(pod("pair", {**server, "volumeMounts": at}, main, volumes=[page]))
    here.pod_when("pair", "is live", is_live)
    fetch = ("exec", "-n", here.name, "pair", "-c", "main", "--", "wget", "-q", "-O", "-", "http://127.0.0.1:8080/")
    until("the page is served", lambda: cluster.kubectl(*fetch, check=False), holds=lambda text: text == "old")
    here.patch("ConfigMap", "page", {"data": {"index.html": "new"}})
    until("the change arrives", lambda: cluster.kubectl(*fetch, check=False), holds=lambda text: text == "new")
    log = until("main has logged", lambda: cluster.kubectl("logs", "-n", here.name, "pair", "-c", "main"), holds=bool)
    assert log.strip() == "pair"


# -- limits -------------------------------------------------------------------------------------------------------


def test_requests_and_limits_are_in_the_cgroup(cluster: Cluster, here: Space) -> None:
    resources = {"requests": {"cpu": "200m", "memory": "16Mi"}, "limits": {"cpu": "500m", "memory": "48Mi"}}
    here.create(pod("limited", container(resources=resources), nodeName="w1"))
    limited = here.pod_when("limited", "is live", is_live)
    w1 = cluster.lab["w1"]
    main = containers.only(w1, limited)
    assert containers.memory_limit(w1, main) == 48 * MIB
    assert containers.cpu_limit(w1, main) == 0.5
    assert limited["status"]["qosClass"] == "Burstable"


# -- images -------------------------------------------------------------------------------------------------------


def test_an_image_is_pulled_once(cluster: Cluster, here: Space) -> None:
    for name in ("brings-it", "has-it"):
        here.create(pod(name, container(), nodeName="w1"))
        here.pod_when(name, "is live", is_live)
        until("its events are recorded", lambda name=name: here.events(name), holds=lambda events: "Started" in events)  # type: ignore[misc]
    assert "Pulling" not in here.events("has-it")


def test_missing_image_is_reported(cluster: Cluster, here: Space) -> None:
    here.create(pod("absent", container() | {"image": f"{REGISTRY}/nothing:1"}))
    here.create(pod("never", container() | {"image": f"{REGISTRY}/nothing:2", "imagePullPolicy": "Never"}))
    here.pod_when("absent", "cannot be pulled", lambda p: waiting_for(p) in ("ErrImagePull", "ImagePullBackOff"))
    here.pod_when("never", "is not pulled", lambda p: waiting_for(p) == "ErrImageNeverPull")
    until(
        "its events are recorded",
        lambda: here.events("absent"),
        holds=lambda events: {"Pulling", "Failed", "BackOff"} <= events,
    )
    events = [event for event in here.objects("Event") if event["involvedObject"]["name"] == "absent"]
    assert any(f"{REGISTRY}/nothing:1" in event["message"] for event in events)
    here.delete("Pod", "absent")
    here.delete("Pod", "never")


# -- logs and exec ------------------------------------------------------------------------------------------------


@pytest.mark.three_masters
def test_logs_and_commands_reach_any_worker_through_any_master(cluster: Cluster, here: Space) -> None:
    count = "$(ls /scratch | wc -l)"
    script = f"echo attempt {count}; if [ {count} = 0 ]; then touch /scratch/first; exit 1; fi; {FOR_EVER}"
    scratch, at = {"name": "scratch", "emptyDir": {}}, [{"name": "scratch", "mountPath": "/scratch"}]
    for worker in cluster.workers:
        name = f"talks-{worker.name}"
        here.create(pod(name, container(script, volumeMounts=at), volumes=[scratch], nodeName=worker.name))
        here.pod_when(name, "runs again", lambda p: is_live(p) and last_termination(p).get("exitCode") == 1)
        until("the second attempt has logged", partial(cluster.kubectl, "logs", "-n", here.name, name), holds=bool)
        for master in cluster.masters:
            through = (f"--server=https://{master.ip}:6443", "-n", here.name)
            assert cluster.kubectl(*through, "logs", name) == "attempt 1\n"
            assert cluster.kubectl(*through, "logs", "--previous", name) == "attempt 0\n"
            assert cluster.kubectl(*through, "exec", name, "--", "hostname") == f"{name}\n"
            with pytest.raises(LabFailed, match="ended with 7"):
                cluster.kubectl(*through, "exec", name, "--", "sh", "-c", "exit 7")
