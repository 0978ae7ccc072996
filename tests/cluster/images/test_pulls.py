"""Tests of successful and failing image pulls, with real Podman and a faulty registry."""

from __future__ import annotations

import base64
import json
import os
import signal
import time
from contextlib import suppress
from pathlib import Path

import pytest

from tests.cluster.api import NODES, is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.images import server
from tests.cluster.images.conftest import PLAIN, SECURE, Registry, Settings
from tests.cluster.images.helpers import INSECURE, events, fails_with, pod_with_image, pull_secret, waiting
from tests.cluster.lab import programs
from tests.cluster.manifests import pod
from tests.cluster.space import Space
from tests.support.volumes.searches import SKIP_EMPTY_SPACE


def test_each_pull_failure_is_reported_while_other_pods_start(
    cluster: Cluster, here: Space, registry: Registry, settings: Settings
) -> None:
    settings.set(registries=[INSECURE], images={"pullProgressDeadlineSeconds": 2, "parallelPulls": 2})
    ways = {
        "missing": ["manifest unknown"],
        "denied": ["unauthorized"],
        "broken": ["500 Internal Server Error"],
        "wrong": ["Digest did not match"],
        "stalled": ["sent nothing for 2 s", "layers"],
    }
    for way in ways:
        here.create(pod_with_image(f"pull-{way}", f"{PLAIN}/{way}/layers:1"))
    here.create(pod_with_image("meanwhile", f"{PLAIN}/public/busybox:1"))
    for way, words in ways.items():
        fails_with(here, f"pull-{way}", *words)
        until(
            f"pull-{way} has an ErrImagePull event",
            lambda way=way: events(here, f"pull-{way}"),
            holds=lambda events: ("Failed", "Error: ErrImagePull") in events,
        )
    here.pod_when("meanwhile", "runs although others cannot pull", is_live, seconds=90)
    here.pod_when("pull-denied", "backs off", lambda pod: waiting(pod)[0] == "ImagePullBackOff")
    settings.set(registries=[INSECURE])  # on a busy machine, even a healthy pull can miss the short deadline
    failing = [f"pull-{way}" for way in ways if way != "broken"]
    for name in failing:  # otherwise they keep retrying, and the stalled pull occupies a slot during later tests
        here.delete("Pod", name)
    registry.repair("broken")
    here.pod_when("pull-broken", "runs once the registry has recovered", is_live, seconds=120)
    registry.spoil("broken")
    here.create(pod_with_image("cached", f"{PLAIN}/broken/layers:1"))
    here.pod_when("cached", "runs from the cached image", is_live)
    here.create(pod_with_image("asks", f"{PLAIN}/broken/layers:1", "Always"))
    fails_with(here, "asks", "500 Internal Server Error")


def test_pull_fails_on_a_full_disk_and_succeeds_once_space_is_free(
    cluster: Cluster, here: Space, registry: Registry, settings: Settings
) -> None:
    settings.set(registries=[INSECURE])
    host, directory = cluster.lab["w2"], "/var/lib/containers/tmp"
    host.run(["mount", "-t", "tmpfs", "-o", "size=256k", "tmpfs", directory])
    try:
        here.create(pod_with_image("no-room", f"{PLAIN}/public/layers:1", node="w2"))
        fails_with(here, "no-room", "no space left on device")
    finally:
        host.run(["umount", "--lazy", directory])  # a retry of the pull may have a file open there
    here.create(pod_with_image("room", f"{PLAIN}/public/layers:1", node="w2"))
    here.pod_when("room", "runs once space is free", is_live)


def test_pull_secret_applies_only_to_its_pods_and_is_not_stored_on_disk(
    cluster: Cluster, here: Space, registry: Registry, settings: Settings
) -> None:
    settings.set(registries=[INSECURE])
    image, secret = f"{PLAIN}/private/busybox:1", pull_secret("login")
    here.create(secret, {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "puller"}})
    here.patch("ServiceAccount", "puller", {"imagePullSecrets": [{"name": "login"}]})
    here.create(pod_with_image("with", image, "Always", imagePullSecrets=[{"name": "login"}]))
    here.create(pod_with_image("by-account", image, "Always", serviceAccountName="puller"))
    here.pod_when("with", "runs", is_live)
    here.pod_when("by-account", "runs with the secret of its account", is_live)
    here.create(pod_with_image("without", image, "Always"))
    fails_with(here, "without", "unauthorized")
    node = here.get("Pod", "with")["spec"]["nodeName"]
    here.create(pod_with_image("from-the-node", image, "IfNotPresent", nodeName=node))
    fails_with(here, "from-the-node", "unauthorized")
    config = secret["stringData"][".dockerconfigjson"]
    auth = json.loads(config)["auths"][PLAIN]["auth"]
    traces = (auth, base64.b64encode(config.encode()).decode()[:60], base64.b64encode(auth.encode()).decode())
    places = ("/var/lib/orchestr8", "/var/lib/containers", "/etc/containers", "/run")
    search = ["grep", "-rlaF", "-D", "skip", *SKIP_EMPTY_SPACE, *(f"-e{trace}" for trace in traces), *places]
    for worker in cluster.workers:
        assert worker.run(search, check=False).stdout == ""


@pytest.mark.conformance("Image Volume")
def test_image_volume_is_read_only_and_requires_pull_access(
    here: Space, registry: Registry, settings: Settings
) -> None:
    settings.set(registries=[INSECURE])
    here.create(pull_secret("login-of-volume"))
    volume = {"name": "tools", "image": {"reference": f"{PLAIN}/private/busybox:1", "pullPolicy": "Always"}}
    script = 'test "$(/part/busybox echo runs)" = runs && ! touch /whole/bin/new && ! touch /part/new'
    main = {
        "name": "main",
        "image": f"{PLAIN}/public/busybox:1",
        "command": ["/whole/bin/busybox", "sh", "-c", script],
        "volumeMounts": [
            {"name": "tools", "mountPath": "/whole"},
            {"name": "tools", "mountPath": "/part", "subPath": "bin"},
        ],
    }
    once = {"volumes": [volume], "restartPolicy": "Never"}
    here.create(pod("volume", main, imagePullSecrets=[{"name": "login-of-volume"}], **once))
    here.create(pod("volume-without", main, **once))
    here.pod_when("volume", "has succeeded", lambda pod: pod["status"]["phase"] == "Succeeded")
    fails_with(here, "volume-without", "private/busybox", "unauthorized")


def test_cluster_settings_configure_and_remove_registries_on_nodes(
    cluster: Cluster, here: Space, registry: Registry, settings: Settings
) -> None:
    here.create(pod_with_image("untrusted", f"{SECURE}/public/busybox:1"))
    fails_with(here, "untrusted", "x509")
    login = {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": "mirror-login"},
        "type": "kubernetes.io/basic-auth",
        "stringData": {"username": server.USER, "password": server.PASSWORD},
    }
    cluster.api.request("POST", "/api/v1/namespaces/kube-system/secrets", login)
    mirrors = [f"{PLAIN}/missing", f"{SECURE}/private"]
    settings.set(
        registries=[
            INSECURE,
            {"prefix": "nowhere.lab", "mirrors": mirrors},
            {"prefix": SECURE, "caBundle": registry.authority, "credentials": {"name": "mirror-login"}},
        ]
    )
    here.create(pod_with_image("mirrored", "nowhere.lab/busybox:1", node="w2"))
    pod = here.pod_when("mirrored", "runs from the second mirror", is_live)
    digest = server.digest_of("private", "busybox")
    assert pod["status"]["containerStatuses"][0]["imageID"] == f"nowhere.lab/busybox@{digest}"
    here.create(pod_with_image("trusted", f"{SECURE}/public/busybox:1"))
    here.pod_when("trusted", "runs now that its registry is trusted", is_live)
    files = ["find", "/etc/containers", "-name", "*orchestr8*"]
    assert cluster.lab["w2"].run(files).stdout.count("\n") == 2
    settings.clear()
    until(
        "the registry settings are removed from w2",
        lambda: cluster.lab["w2"].run(files, check=False),  # find fails if a directory is removed while it runs
        holds=lambda result: result.returncode == 0 and not result.stdout,
    )
    cluster.api.request("DELETE", "/api/v1/namespaces/kube-system/secrets/mirror-login")


def test_pull_by_digest_with_or_without_a_tag(here: Space, registry: Registry, settings: Settings) -> None:
    settings.set(registries=[INSECURE])
    name, digest = f"{PLAIN}/digest/busybox", server.digest_of("digest", "busybox")
    here.create(pod_with_image("by-digest", f"{name}@{digest}"), pod_with_image("by-both", f"{name}:other@{digest}"))
    here.create(pod_with_image("no-such", f"{name}@sha256:{'0' * 64}"), pod_with_image("no-name", f"{name}:"))
    for pod_name in ("by-digest", "by-both"):
        pod = here.pod_when(pod_name, "runs", is_live)
        assert pod["status"]["containerStatuses"][0]["imageID"] == f"{name}@{digest}"
    fails_with(here, "no-such", "manifest unknown")
    here.pod_when("no-name", "has an invalid image name", lambda pod: waiting(pod)[0] == "InvalidImageName")


def test_pods_share_one_pull_and_show_its_progress(
    cluster: Cluster, here: Space, registry: Registry, settings: Settings
) -> None:
    settings.set(registries=[INSECURE])
    image = f"{PLAIN}/slow/layers:1"
    for number in range(3):
        here.create(pod_with_image(f"slow-{number}", image))
    for number in range(3):
        here.pod_when(f"slow-{number}", "shows the pull's progress", lambda pod: "layers" in waiting(pod)[1])
    until(
        "the pod table shows the progress",
        lambda: cluster.cli("get", "pods", "-n", here.name),
        holds=lambda out: "Pulling(" in out and "MB" in out,
        step=0.2,
    )
    registry.repair("slow")
    for number in range(3):
        here.pod_when(f"slow-{number}", "runs", is_live)
        pulled = until(
            f"slow-{number} has a Pulled event",
            lambda name=f"slow-{number}": [message for reason, message in events(here, name) if reason == "Pulled"],
            holds=bool,
        )
        assert len(pulled) == 1 and " 0 bytes" not in pulled[0]
    manifests = [path for _, method, path in registry.asked("slow/layers/manifests") if method == "GET"]
    assert len(manifests) == 1


def test_image_gc_keeps_used_and_manually_pulled_images(
    cluster: Cluster, here: Space, registry: Registry, settings: Settings
) -> None:
    settings.set(registries=[INSECURE])
    host, unused, used = cluster.lab["w1"], f"{PLAIN}/unused/layers:1", f"{PLAIN}/used/layers:1"
    by_hand = f"{PLAIN}/hand/layers:1"
    until(
        "w1 trusts the registry",
        lambda: host.run(["podman", "pull", "-q", by_hand], check=False),
        holds=lambda done: done.returncode == 0,
    )
    for name, image in (("unused", unused), ("used", used), ("hand", by_hand)):
        here.create(pod_with_image(name, image))
        here.pod_when(name, "runs", is_live)
    listed = f"{NODES}/w1"
    until(
        "the node reports its images",
        lambda: [name for image in cluster.api.get(listed)["status"]["images"] for name in image["names"]],
        holds=lambda names: {unused, used, by_hand} <= set(names),
        seconds=60,
    )
    for name in ("unused", "hand"):
        here.delete("Pod", name)
    until(
        "their pods are gone",
        lambda: {each["metadata"]["name"] for each in here.objects("Pod")},
        holds=lambda left: not {"unused", "hand"} & left,
    )
    settings.set(
        registries=[INSECURE], images={"highThresholdPercent": 0, "lowThresholdPercent": 0, "minimumAgeSeconds": 0}
    )
    # Podman fails to list images while one is being removed.
    names = ["podman", "images", "--format", "{{.Repository}}:{{.Tag}}"]
    done = until(
        "the unused image is removed",
        lambda: host.run(names, check=False),
        holds=lambda done: done.returncode == 0 and unused not in done.stdout.split(),
        seconds=120,  # a collection that fails is repeated after a minute
        step=0.5,
    )
    assert {used, by_hand} <= set(done.stdout.split())


@pytest.mark.slow
def test_slow_unpacking_is_not_blamed_on_the_registry(cluster: Cluster, here: Space, settings: Settings) -> None:
    image = programs.push_on_busybox(cluster.lab, "many-files", {f"f/{n}": (b"x", 0o644) for n in range(10_000)})
    settings.set(images={"pullProgressDeadlineSeconds": 5})

    def freeze_unpacker() -> int | None:
        for pid in cluster.lab["w1"].processes():
            with suppress(FileNotFoundError, ProcessLookupError):
                if Path(f"/proc/{pid}/cmdline").read_bytes().startswith(b"storage-untar"):
                    os.kill(pid, signal.SIGSTOP)
                    return pid
        return None

    manifest = pod_with_image("slow-disk", image)
    manifest["spec"]["nodeName"] = "w1"
    here.create(manifest)
    unpacker = until("Podman unpacks a layer", freeze_unpacker, holds=bool, seconds=60)
    try:
        time.sleep(12)  # the duration of the fault
    finally:
        os.kill(unpacker, signal.SIGCONT)
    here.pod_when("slow-disk", "runs", is_live, seconds=120)
    assert "Failed" not in dict(events(here, "slow-disk"))
