"""Tests of builds on real nodes, through `orchestr8 compose up --build`."""

from __future__ import annotations

import itertools
import json
import os
import re
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from tests.cluster.api import is_live, until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.images.conftest import PLAIN, Settings
from tests.cluster.images.helpers import INSECURE, builder_of, finish, pod_with_image, pull_secret
from tests.cluster.lab import images
from tests.cluster.lab.registry import WEB
from tests.cluster.space import Space, space
from tests.support import build_probe
from tests.support.volumes.searches import SKIP_EMPTY_SPACE

_IMAGES = "/apis/orchestr8.io/v1/loadedimages?labelSelector=orchestr8.io/build"
_NUMBERS = itertools.count()


class Shop:
    """A Compose project whose one service is built from ``source``."""

    def __init__(self, cluster: Cluster, namespace: Space) -> None:
        self.cluster, self.space = cluster, namespace
        self.source = cluster.lab.directory / namespace.name / "source"
        self.source.mkdir(parents=True)
        self._file = self.source.with_name("compose.yaml")
        self.command = ["env", f"KUBECONFIG={cluster.kubeconfig}", ORCHESTR8, "compose", "-f", str(self._file), "up"]

    def write(self, text: str, **build: Any) -> None:
        (self.source / build.get("dockerfile", "Dockerfile")).write_text(text)
        service = {"build": {"context": "source", **build}, "stop_grace_period": "0s"}
        self._file.write_text(json.dumps({"services": {"web": service}, "secrets": {"key": {"file": "key"}}}))

    def start(self, *flags: str) -> subprocess.Popen[str]:
        options: dict[str, Any] = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        return self.cluster.lab.popen_outside([*self.command, *flags], **options)

    def up(self, *flags: str, code: int = 0) -> str:
        return finish(self.start(*flags), code)

    def cancel(self) -> None:
        self.cluster.cli("rollout", "cancel", f"app/{self.space.name}", "-n", self.space.name)

    def copied_image(self, output: str) -> dict[str, Any]:
        """Wait until both nodes have the image that was built. A release needs only one of them."""
        return until(
            "the image is copied",
            lambda: next(each for each in self.cluster.api.items(_IMAGES) if each["spec"]["names"][0] in output),
            holds=lambda image: [each["state"] for each in image["status"]["nodes"]] == ["Loaded"] * 2,
        )

    def run(self, script: str) -> str:
        (pod,) = until(
            "one pod runs", lambda: [*filter(is_live, self.space.objects("Pod"))], holds=lambda pods: len(pods) == 1
        )
        return self.cluster.cli("exec", "-n", self.space.name, pod["metadata"]["name"], "--", "sh", "-c", script)


def slow_transfers(cluster: Cluster) -> int:
    """Return how often a worker has left the transfer of a base image to Podman."""
    logs = "".join(file.read_text(errors="replace") for file in cluster.lab.directory.glob("*-worker.log"))
    return len(re.findall("exporting a base image|leaving the export of a layer", logs))


@pytest.fixture
def shop(cluster: Cluster) -> Iterator[Shop]:
    with space(cluster.api, f"builds-{next(_NUMBERS)}") as namespace:
        yield Shop(cluster, namespace)
        cluster.repair()
    for image in cluster.api.items(_IMAGES):
        cluster.cli("image", "remove", image["metadata"]["name"])


def test_rebuild_uses_the_cache_and_sends_only_the_changed_layer(cluster: Cluster, shop: Shop) -> None:
    steps = "ARG WORD\nRUN echo $WORD >/word\nHEALTHCHECK CMD true\nCOPY . /app\nFROM missing.lab/unused:1\n"
    base = f"{WEB}@{images.web().digest} AS app"
    shop.write(build_probe.dockerfile(base) + steps, dockerfile="Other", target="app", args=["WORD=it's; fine"])
    for name, text in {"page": "one", ".env": "", "../outside": "private", ".dockerignore": "Other"}.items():
        (shop.source / name).write_text(text)
    (shop.source / "link").symlink_to("../outside")
    slow_before = slow_transfers(cluster)
    first = shop.up("--build")
    node = cluster.lab[builder_of(first)]
    build_probe.assert_confined(first, node.run(build_probe.HOST_NETWORK.split()).stdout)
    assert slow_transfers(cluster) == slow_before
    assert "Leaving out .env" in first and ".env" not in shop.run("ls -a /app")
    assert shop.run("cat /word; readlink /app/link; ls /app") == "it's; fine\n../outside\nlink\npage\n"

    shop.copied_image(first)
    (shop.source / "page").write_text("two")
    second = shop.up("--build")
    assert builder_of(second) == node.name and "Using cache" in second and shop.run("cat /app/page") == "two"
    image = shop.copied_image(second)
    manifest, config, *_, layer = image["spec"]["blobs"]
    changed_bytes = sum(each["sizeBytes"] for each in (manifest, config, layer))
    assert sorted(each["bytesReceived"] for each in image["status"]["nodes"]) == [0, changed_bytes]
    node.run(["grep", "Healthcheck", f"/var/lib/orchestr8/worker/image-blobs/{config['digest'].partition(':')[2]}"])

    os.utime(shop.source / "page", (1, 1))
    for output in (shop.up("--build"), shop.up()):
        assert "deployment.apps/web unchanged" in output and "STEP" not in output


def test_build_obeys_the_namespaces_limits_and_network_policies(shop: Shop) -> None:
    limits = {"limits": [{"type": "Container", "max": {"memory": "200Mi", "cpu": "900m"}}]}
    shop.space.create({"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "small"}, "spec": limits})
    fetch = f"FROM {WEB}\nRUN timeout %s nc {shop.cluster.masters[0].ip} 6443 </dev/null || exit 42\n"
    shop.write(fetch % 60 + "RUN dd if=/dev/zero of=/dev/null bs=300M count=1 || exit $?\n")
    assert "memory limit of 200 MiB" in shop.up("--build", code=1)

    policy = {"metadata": {"name": "closed"}, "spec": {"podSelector": {}, "policyTypes": ["Egress"]}}
    shop.space.create({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", **policy})
    shop.write(fetch % 1)
    assert "exit status 42" in shop.up("--build", code=1)
    assert not shop.space.objects("Deployment") and not shop.cluster.api.items(_IMAGES)


@pytest.mark.usefixtures("registry")
def test_private_base_image_needs_the_namespaces_own_secret(shop: Shop, settings: Settings) -> None:
    settings.set(registries=[INSECURE])
    base, secrets = f"{PLAIN}/private/layers:1", [{"name": "login"}]
    shop.write(f"FROM scratch\nCOPY --from={base} /bin /bin\nRUN exit 42\n")
    with space(shop.cluster.api, "base-owner") as owner:
        pods = [pod_with_image(node, base, node=node, imagePullSecrets=secrets) for node in ("w1", "w2")]
        owner.create(pull_secret("login"), *pods)
        for node in ("w1", "w2"):
            owner.pod_when(node, "runs", is_live)
        refused = shop.up("--build", code=1)
    assert f"cannot pull {base}" in refused and "STEP" not in refused
    shop.space.create(pull_secret("login"))
    shop.space.patch("ServiceAccount", "default", {"imagePullSecrets": secrets})
    assert "exit status 42" in shop.up("--build", code=1)


@pytest.mark.slow
def test_interrupted_builds_leave_nothing_running_and_keep_the_cache(cluster: Cluster, shop: Shop) -> None:
    shop.write(f"FROM {WEB}\nRUN touch /done\nRUN echo started; sleep 987\n")
    for fault in ("client", "deadline", "worker"):
        process = shop.start("--build")
        assert process.stdout is not None
        output = "".join(itertools.takewhile(lambda line: line != "started\n", process.stdout))
        node = cluster.lab[builder_of(output)]
        assert ("Using cache" in output) == (fault != "client"), output
        if fault == "client":
            process.kill()
            finish(process, -9)
            shop.cancel()
        elif fault == "deadline":
            (pod,) = shop.space.objects("Pod")
            shop.space.patch("Pod", pod["metadata"]["name"], {"spec": {"activeDeadlineSeconds": 1}})
            assert "deadline" in finish(process, 1)
        else:
            cluster.kill(node.name, "worker")
            shop.cancel()  # the release would build again once the worker is back
            assert "was cancelled" in finish(process, 4)
            cluster.start_worker(node.name)
        until("the build pod is gone", lambda: shop.space.objects("Pod"), holds=lambda pods: not pods)
        leftovers = ["sh", "-c", "grep -ls '^sleep.98[7]' -a /proc/*/cmdline; ls /var/lib/orchestr8/worker/builds"]
        until("the node has cleaned up", lambda at=node, argv=leftovers: at.run(argv).stdout, holds="caches\n".__eq__)


def test_node_gives_dockers_result_and_keeps_no_secret(cluster: Cluster, shop: Shop) -> None:
    steps = """\
WORKDIR /app
COPY --link deps.lock .
VOLUME /data
RUN --mount=type=secret,id=token,required --mount=source=deps.lock,target=deps.lock <<END
cat /run/secrets/token
mkdir /data && wc -c </run/secrets/token >/data/size && mv /data/size .
END
"""
    shop.write(f"FROM {WEB}\n{steps}", secrets=[{"source": "key", "target": "token"}])
    (shop.source / "deps.lock").write_text("left-pad\n")
    shop.source.with_name("key").write_text("hunter2\n")
    uid = cluster.api.get(f"/api/v1/namespaces/{shop.space.name}")["metadata"]["uid"]
    store = f"/var/lib/containers/storage/orchestr8-build-cache/{shop.space.name}_{uid}/store"
    for worker in cluster.workers:  # a link that only the builder can follow makes Podman transfer the base image
        worker.run(["sh", "-ec", f"mkdir -p {store}/layers; ln -s /cache/store/layers {store}/overlay-layers"])
    slow_before = slow_transfers(cluster)
    output = shop.up("--build")
    assert slow_transfers(cluster) == slow_before + 1
    assert "STEP 4 (line 5): RUN" in output and "\n****\n" in output and "hunter2" not in output
    assert shop.run("cat deps.lock size") == "left-pad\n8\n"
    places = "/var/lib/orchestr8 /var/lib/containers/storage/orchestr8-build*"
    search = f"grep -rlsE {' '.join(SKIP_EMPTY_SPACE)} 'hunter2|aHVudGVyMg|left-pad' {places}"
    for host in (cluster.lab[builder_of(output)], *cluster.masters):
        found = host.run(["sh", "-c", f"{search} | xargs -r grep -ohaE 'hunter2|aHVudGVyMg|left-pad' | sort -u"]).stdout
        assert found == ("" if host in cluster.masters else "left-pad\n")


def test_directory_that_a_base_image_replaced_stays_replaced(shop: Shop) -> None:
    shop.write(f"FROM {WEB}\nRUN rm -r /www && mkdir /www && touch /www/new\n")
    base = re.findall(r"Built (\S+)", shop.up("--build"))[0]
    shop.write(f"FROM {base}\nRUN echo files=$(ls /www) && exit 42\n")
    assert "\nfiles=new\n" in shop.up("--build", code=1)


@pytest.mark.slow
def test_high_ids_survive_and_a_shared_image_stays_shared(cluster: Cluster, shop: Shop) -> None:
    shop.write(f"FROM {WEB}\nRUN touch /owned && chown 1000680000:70000 /owned\n")
    base = re.findall(r"Built (\S+)", shop.up("--build"))[0]
    cluster.cli("image", "share", base)
    shop.write(f"FROM {base}\nRUN echo more >>/owned\nUSER 1000680000\nRUN echo owner >>/owned\n")
    rebuilt = re.findall(r"Built (\S+)", shop.up("--build"))[0]
    assert shop.run("stat -c%u:%g /owned; cat /owned") == "1000680000:70000\nmore\nowner\n"
    (row,) = (each for each in cluster.cli("image", "list").splitlines() if each.startswith(rebuilt))
    assert "<all>" in row


def test_unsupported_syntax_suggests_a_local_build(cluster: Cluster, shop: Shop) -> None:
    shop.write(f"FROM {WEB}\nRUN --security=insecure true\n")
    for flags in ((), ("--dry-run",)):
        output = shop.up("--build", *flags, code=1)
        assert re.search(r"line 2: .* RUN --security=insecure.*--local", output, re.DOTALL) and "Building" not in output
    shop.write(f"FROM {WEB}\nCOPY . /app\n")
    (shop.source / ".containerignore").write_text("Dockerfile")
    no_docker = {"DOCKER_HOST": f"unix://{shop.source}/missing.sock"}
    cluster.masters[0].run([*shop.command, "--build", "--local"], env=no_docker, timeout_seconds=300)
    assert shop.run("ls -A /app") == ".containerignore\n"
