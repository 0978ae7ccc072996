"""Tests of the operation behind `deploy`: the release command, the undo, followers, and the loss of its runners."""

from __future__ import annotations

import itertools
import re
import signal
import subprocess
from collections.abc import Iterator, Sequence

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.lab.registry import WEB
from tests.cluster.space import Object, Space, space
from tests.support.cli.released import released_program
from tests.support.problems.advice import fixes

_IMAGES = "/apis/orchestr8.io/v1/loadedimages?labelSelector=orchestr8.io/build"
_NUMBERS = itertools.count()
_DOCKERFILE = f"""\
FROM {WEB}
COPY version /site/index.html
STEPS
EXPOSE 8080
CMD trap exit TERM; httpd -f -p 8080 -h /site & wait
"""


class Shop:
    """The application "shop", which serves its version."""

    def __init__(self, cluster: Cluster, namespace: Space) -> None:
        self.cluster, self.space = cluster, namespace
        self.source = cluster.lab.directory / namespace.name / "shop"
        self.source.mkdir(parents=True)

    def write(self, version: str, steps: str = "") -> None:
        (self.source / "Dockerfile").write_text(_DOCKERFILE.replace("STEPS", steps))
        (self.source / "version").write_text(version)

    def commit(self, message: str) -> str:
        git = ["git", "-C", str(self.source), "-c", "user.name=Jo", "-c", "user.email=jo@example.org"]
        for arguments in (["init", "-q"], ["add", "."], ["commit", "-q", "--allow-empty", "-m", message]):
            subprocess.run([*git, *arguments], check=True)
        return subprocess.check_output([*git, "log", "-1", "--format=%h %s"], text=True).strip()

    def start(self, *arguments: str, program: Sequence[str] = (ORCHESTR8,)) -> subprocess.Popen[str]:
        command = ["env", f"KUBECONFIG={self.cluster.kubeconfig}", *program, *arguments, "-n", self.space.name]
        return self.cluster.lab.popen_outside(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def cli(self, *arguments: str, code: int = 0) -> str:
        return finish(self.start(*arguments), code)

    def deploy(self, *options: str, code: int = 0) -> str:
        return self.cli("deploy", str(self.source), *options, code=code)

    def served(self, path: str = "") -> str:
        return self.cluster.cli("get", "--raw", self.space.path("Service", "shop:main", f"proxy/{path}")).strip()

    def pod_uids(self) -> set[str]:
        pods = (each["metadata"] for each in self.space.objects("Pod"))
        own = (each for each in pods if "orchestr8.io/application" in each.get("labels", {}))
        return {each["uid"] for each in own if "deletionTimestamp" not in each}

    def running_command(self) -> list[Object]:
        pods = self.space.objects("Pod")
        return [
            each for each in pods if "-release-" in each["metadata"]["name"] and each["status"]["phase"] == "Running"
        ]


def finish(process: subprocess.Popen[str], code: int) -> str:
    output = process.communicate(timeout=300)[0]
    assert process.returncode == code, output
    return output


def read_until(process: subprocess.Popen[str], text: str) -> None:
    assert process.stdout is not None
    seen = []
    for line in process.stdout:
        seen.append(line)
        if text in line:
            return
    raise AssertionError("".join(seen))


@pytest.fixture
def shop(cluster: Cluster) -> Iterator[Shop]:
    with space(cluster.api, f"app-releases-{next(_NUMBERS)}") as namespace:
        yield Shop(cluster, namespace)
        cluster.repair()
    for image in cluster.api.items(_IMAGES):
        cluster.cli("image", "remove", image["metadata"]["name"])


def test_release_command_env_file_followers_commits_and_released_client(shop: Shop) -> None:
    def image_of(kind: str, name: str) -> str:
        spec = shop.space.get(kind, name)["spec"]
        return str(spec.get("jobTemplate", {"spec": spec})["spec"]["template"]["spec"]["containers"][0]["image"])

    shop.write("v1")
    first = shop.commit("Open the shop")
    command = 'echo "migrating to $(cat /site/index.html) in $MODE $TOKEN"; test $MODE != broken'
    (env_file := shop.source / ".env").write_text("TOKEN=one\n")
    output = shop.deploy("-e", "MODE=red", "--env-file", str(env_file), "--release-command", command)
    assert "| migrating to v1 in red one" in output and "starting" not in output.partition("rolled out")[2]
    v1, pods = image_of("Deployment", "shop"), shop.pod_uids()
    shop.cli("create", "cronjob", "report", "--from", "deploy/shop", "--schedule", "@yearly")
    shop.cli("create", "cronjob", "legacy", "--image", v1, "--schedule", "@yearly")

    shop.write("v2")
    env_file.write_text("TOKEN=two\n")
    failed = shop.deploy("-e", "MODE=broken", code=1)
    assert "the new secret variables were not applied" in failed
    assert "| migrating to v2 in broken" in failed and "exited with code 1. The previous version is still" in failed
    assert (shop.served(), shop.pod_uids(), image_of("CronJob", "report")) == ("v1", pods, v1)

    second = shop.commit("Add a basket")
    output = shop.deploy()
    assert output.count("| migrating to v2 in red two") == 1 and "cronjob/legacy still uses an earlier image" in output
    assert shop.served() == "v2" and image_of("CronJob", "report") == image_of("Deployment", "shop") != v1
    history = shop.cli("rollout", "history", "deploy/shop")
    assert first in history and second in history

    # The context includes .git, so only the result of the build shows that the image is the same.
    pods, third = shop.pod_uids(), shop.commit("Change nothing")
    assert "migrating" not in shop.deploy() and shop.pod_uids() == pods
    until("the revision has the commit", lambda: third in shop.cli("rollout", "history", "deploy/shop"), holds=bool)
    assert "migrating" not in shop.deploy("--release-command", "", "-e", "MODE=broken")

    shop.write("v3")
    finish(shop.start("deploy", str(shop.source), program=released_program(shop.source.with_name("release"))), 0)
    assert shop.served() == "v3"


@fixes("StoppedByRelease")
@pytest.mark.slow
def test_application_with_a_volume_is_snapshotted_first_and_serves_again_after_a_failure(shop: Shop) -> None:
    shop.write("v1")
    migrate = "cat /site/index.html >>/site/data/log"
    shop.deploy("--volume", "/site/data:64Mi", "--storage-class", "disk", "--release-command", migrate)
    shop.write("v2", "HEALTHCHECK --interval=1s --retries=1 CMD echo the database is missing; false")
    failed = shop.deploy(code=1)
    assert "the database is missing" in failed and "The previous version is running again" in failed
    assert (shop.served(), shop.served("data/log")) == ("v1", "v1v2")
    assert re.findall(r"(?m)^\d +\S+ +(\w+)", shop.cli("rollout", "history", "deploy/shop")) == ["failed", "current"]
    shop.cli("rollback", "deploy/shop", "--with-data", "--yes")
    shop.cli("rollout", "status", "deploy/shop")
    assert (shop.served(), shop.served("data/log")) == ("v1", "v1")

    shop.write("v3")
    shop.deploy()
    shop.write("v4")
    stalls = f"{migrate}; echo migrated; exec sleep 999"
    client = shop.start("deploy", str(shop.source), "--release-command", stalls)
    (pod,) = until("the command runs", shop.running_command, holds=bool, seconds=120)
    until("it has migrated", lambda: shop.cli("logs", pod["metadata"]["name"]), holds=lambda log: "migrated" in log)
    (operation,) = re.findall(r"orchestr8 rollout cancel (\S+)", shop.cli("rollback", "deploy/shop", code=4))
    assert f"rollout cancel {operation}" in shop.start("why", "deploy/shop").communicate(timeout=60)[0]
    assert f"{operation} was cancelled" in shop.cli("rollout", "cancel", "deploy/shop")
    assert "ReadWriteOncePod" not in client.communicate(timeout=300)[0]
    assert (shop.served(), shop.served("data/log")) == ("v3", "v1v3v4")
    shop.cli("rollback", "deploy/shop", "--with-data", "--yes")
    shop.cli("rollout", "status", "deploy/shop")
    assert (shop.served(), shop.served("data/log")) == ("v3", "v1v3")


@pytest.mark.three_masters
@pytest.mark.slow
def test_release_survives_its_client_and_its_leader_and_the_next_one_waits(cluster: Cluster, shop: Shop) -> None:
    def kill_leader() -> None:
        cluster.kill(leader := cluster.leader(), "master")
        cluster.start_master(leader)
        cluster.wait_masters()

    shop.write("v1", "RUN echo compiling; sleep 4")
    command = "echo migrating; until [ -e /go ]; do sleep 0.1; done"
    client = shop.start("deploy", str(shop.source), "--release-command", command)
    read_until(client, "compiling")
    client.send_signal(signal.SIGINT)
    (operation,) = re.findall(r"To follow it: orchestr8 rollout follow (\S+)", finish(client, 130))
    kill_leader()
    (pod,) = until("the command runs", shop.running_command, holds=bool, seconds=120)
    kill_leader()

    waiting = shop.start("deploy", "--image", WEB, "--name", "shop")
    read_until(waiting, f"Waiting for operation {operation}")
    waiting.send_signal(signal.SIGINT)
    (later,) = re.findall(r"To cancel it: orchestr8 rollout cancel (\S+)", finish(waiting, 130))
    assert "was cancelled" in shop.cli("rollout", "cancel", later)

    assert [each["metadata"]["uid"] for each in shop.running_command()] == [pod["metadata"]["uid"]]
    assert not shop.space.objects("Deployment")
    cluster.cli("exec", "-n", shop.space.name, pod["metadata"]["name"], "--", "touch", "/go", check=False)
    assert shop.cli("rollout", "follow", operation).count("| migrating") == 1
    assert shop.served() == "v1"
