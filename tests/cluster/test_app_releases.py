"""Tests of the releases that build their image. tests/simulation/procedures/test_deploy.py tests all later steps."""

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
from tests.cluster.space import Space, space
from tests.support.cli.released import released_program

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

    def cli(self, *arguments: str) -> str:
        return finish(self.start(*arguments), 0)

    def deploy(self, *options: str) -> str:
        return self.cli("deploy", str(self.source), *options)

    def served(self) -> str:
        return self.cluster.cli("get", "--raw", self.space.path("Service", "shop:main", "proxy/")).strip()

    def pod_uids(self) -> set[str]:
        pods = (each["metadata"] for each in self.space.objects("Pod"))
        own = (each for each in pods if "orchestr8.io/application" in each.get("labels", {}))
        return {each["uid"] for each in own if "deletionTimestamp" not in each}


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


def test_built_release_has_its_command_env_file_and_commit_and_a_released_client_updates_it(shop: Shop) -> None:
    shop.write("v1")
    first = shop.commit("Open the shop")
    command = 'echo "migrating to $(cat /site/index.html) with $TOKEN"'
    (env_file := shop.source / ".env").write_text("TOKEN=one\n")
    output = shop.deploy("--env-file", str(env_file), "--release-command", command)
    assert "| migrating to v1 with one" in output and "starting" not in output.partition("rolled out")[2]

    shop.write("v2")
    env_file.write_text("TOKEN=two\n")
    second = shop.commit("Add a basket")
    assert shop.deploy().count("| migrating to v2 with two") == 1 and shop.served() == "v2"
    history = shop.cli("rollout", "history", "deploy/shop")
    assert first in history and second in history

    # The context includes .git, so only the result of the build shows that the image is the same.
    pods, third = shop.pod_uids(), shop.commit("Change nothing")
    assert "migrating" not in shop.deploy() and shop.pod_uids() == pods
    until("the revision has the commit", lambda: third in shop.cli("rollout", "history", "deploy/shop"), holds=bool)

    shop.write("v3")
    finish(shop.start("deploy", str(shop.source), program=released_program(shop.source.with_name("release"))), 0)
    assert shop.served() == "v3"


@pytest.mark.three_masters
def test_build_survives_its_client_and_its_leader(cluster: Cluster, shop: Shop) -> None:
    shop.write("v1", "RUN echo compiling; sleep 4")
    client = shop.start("deploy", str(shop.source), "--release-command", "echo migrating")
    read_until(client, "compiling")
    client.send_signal(signal.SIGINT)
    (operation,) = re.findall(r"To follow it: orchestr8 rollout follow (\S+)", finish(client, 130))
    cluster.kill(leader := cluster.leader(), "master")
    cluster.start_master(leader)
    cluster.wait_masters()
    assert shop.cli("rollout", "follow", operation).count("| migrating") == 1
    assert shop.served() == "v1"
