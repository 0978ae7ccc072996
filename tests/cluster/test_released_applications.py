"""The last release's applications survive an upgrade and its rollback, and its commands keep working."""

from __future__ import annotations

import json
import re
import shlex
from functools import partial

import pytest

from tests.cluster import containers
from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.data import database_images
from tests.cluster.lab import registry
from tests.cluster.lab.registry import WEB
from tests.cluster.space import Space
from tests.support.cli.released import released_program
from tests.support.git_server import git_server

SERVE = "echo {} >/tmp/index.html; trap exit TERM; httpd -f -p 8080 -h /tmp & wait"
SHOP_OPTIONS = "--host shop.test -e COLOR=red --volume /data:64Mi --storage-class disk --database cache"
APPS = ("blog", "shop", "wiki")


def dockerfile(version):
    return f"FROM {WEB}\nARG MARK\nENV MARK=$MARK\nEXPOSE 8080\nCMD {SERVE.format(f'{version} $COLOR $MARK')}\n"


class Applications:
    """A container (shop), a Compose project (wiki) and a followed branch (blog). Each serves its version."""

    def __init__(self, cluster, repository):
        self.cluster, self.repository, self.space = cluster, repository, Space(cluster.api, "default")

    def run(self, program, line):
        home = self.cluster.lab.directory / "client"
        command = ["env", f"KUBECONFIG={self.cluster.kubeconfig}", f"HOME={home}", *program, "-n", "default"]
        return self.cluster.lab.outside([*command, *shlex.split(line)], timeout_seconds=400)

    def shop(self, version):
        return self._write("shop/Dockerfile", dockerfile(version))

    def wiki(self, version):
        web = {"image": WEB, "command": ["sh", "-c", SERVE.format(version)], "expose": [8080], "restart": "always"}
        return self._write("wiki/compose.yaml", json.dumps({"services": {"web": web}}))

    def blog(self, version):
        self.repository.commit({"Dockerfile": dockerfile(version).encode()})
        return self.repository.url

    def _write(self, name, text):
        (file := self.cluster.lab.directory / name).parent.mkdir(exist_ok=True)
        file.write_text(text)
        return file.parent

    def served(self, name):
        service = "wiki-ingress" if name == "wiki" else name
        return self.cluster.cli("get", "--raw", self.space.path("Service", f"{service}:main", "proxy/")).strip()

    def state(self):
        """Return the containers, the specs of the generated objects, including the revisions, and what is served."""

        def is_settled(pods):
            return not any("deletionTimestamp" in each["metadata"] for each in pods)

        pods = until("the replaced pods are gone", lambda: self.space.objects("Pod"), holds=is_settled, seconds=60)
        running = {each for pod in pods for each in containers.running(self.cluster.workers[0], pod)}
        kinds = ("Deployment", "ReplicaSet", "Service", "Ingress", "PersistentVolumeClaim")
        specs = {each["metadata"]["uid"]: each["spec"] for kind in kinds for each in self.space.objects(kind)}
        return running, specs, [self.served(each) for each in APPS]

    def switch_to(self, program):
        """Restart both roles on their stored state, as `upgrade` does. tests/install/ tests that command."""
        cluster = self.cluster
        cluster.programs["h1"] = program
        for role in ("master", "worker"):
            cluster.stop("h1", role)
            cluster.repair()
        until("the worker is connected", self._is_reachable, holds=bool, seconds=60)

    def _is_reachable(self):
        return self.cluster.cli("exec", "deploy/shop", "--", "echo", "yes", check=False).strip() == "yes"

    def wait_until_listed(self):
        """Return the specs from `get apps`, once it has all applications and calls them healthy."""

        def listed():
            items = json.loads(self.cluster.cli("get", "apps", "-o", "json", check=False) or "{}").get("items", ())
            return {each["metadata"]["name"]: each for each in items}

        def are_healthy(found):
            health = {name: each.get("status", {}).get("health") for name, each in found.items()}
            return health == dict.fromkeys(APPS, "Healthy")

        found = until("the applications are healthy", listed, holds=are_healthy, seconds=60)
        return [found[name]["spec"] for name in APPS]

    def push_and_wait(self, version):
        self.blog(version)
        until("the push is served", lambda: self.served("blog"), holds=f"{version} blue built".__eq__, seconds=180)

        def phases():
            return [
                each["status"]["phase"]
                for each in json.loads(self.cluster.cli("get", "operations", "-o", "json"))["items"]
            ]

        until("its release has ended", phases, holds=lambda found: set(found) == {"Succeeded"}, seconds=60)


@pytest.fixture
def released(tmp_path):
    return released_program(tmp_path / "release")


@pytest.fixture
def cluster(lab_of, released):
    with lab_of("h1", registry=True) as lab, Cluster(lab, ["h1"], ["h1"]) as cluster:
        registry.start(lab)
        cluster.programs["h1"] = released
        cluster.start_masters()
        cluster.start_workers()
        yield cluster


@pytest.fixture
def apps(cluster, tmp_path_factory):
    with git_server(tmp_path_factory.mktemp("git"), host="10.77.0.1", inside=cluster.inside) as repository:
        yield Applications(cluster, repository)


def test_upgrade_rollback_and_old_commands(cluster, apps, released):
    old, new = partial(apps.run, released), partial(apps.run, [ORCHESTR8])
    valkey = f"--image {database_images.push(cluster, 'valkey:1')} --storage-class local"
    old(f"database create valkey cache {valkey}")
    old("annotate pvc --all orchestr8.io/backup=false")  # the cache has no snapshots, and needs no restore point
    old(f"deploy {apps.shop('v1')} {SHOP_OPTIONS} --release-command 'echo migrated >>/data/log'")
    old(f"deploy {apps.shop('v2')}")
    old(f"deploy {apps.wiki('v1')} --host wiki.test")
    old(f"deploy {apps.blog('v1')} --name blog --branch main --every 10s -e COLOR=blue --build-arg MARK=built")
    (point,) = set(re.findall(r"auto-[\w-]+", old("rollout history deploy/shop")))
    before, specs = apps.state(), apps.wait_until_listed()
    assert len(before[0]) == 4 and before[2] == ["v1 blue built", "v2 red", "v1"]

    apps.switch_to([ORCHESTR8])
    blog, shop, wiki = apps.wait_until_listed()
    assert apps.state() == before and [blog, shop, wiki] == specs
    assert (shop["hosts"], shop["env"]["COLOR"], shop["databases"]) == (["shop.test"], "red", {"REDIS_URL": "cache"})
    assert shop["volumes"][0]["path"] == "/data" and shop["releaseCommand"] == "echo migrated >>/data/log"
    assert wiki["hosts"] == ["wiki.test"] and "compose" in wiki["source"]
    assert (blog["source"]["git"]["url"], blog["source"]["git"]["branch"]) == (apps.repository.url, "main")

    apps.switch_to(released)
    assert apps.state() == before
    apps.push_and_wait("v2")

    apps.switch_to([ORCHESTR8])
    apps.push_and_wait("v3")
    new(f"rollback app/shop --to-point {point} --yes")
    assert apps.served("shop") == "v1 red" and new("exec app/shop -- cat /data/log").split() == ["migrated"]

    old(f"database create valkey sessions {valkey}")
    old(f"deploy {apps.shop('v3')} -e COLOR=green")
    old(f"compose -f {apps.wiki('v2')}/compose.yaml up")
    assert "COLOR" not in apps.wait_until_listed()[1].get("env", ())
    assert (apps.served("shop"), apps.served("wiki")) == ("v3 green", "v2")

    # Our commands find the same objects, so they restart nothing that has not changed.
    before = apps.state()
    new(f"database create valkey sessions {valkey}")
    new(f"compose -f {apps.wiki('v2')}/compose.yaml up")
    new(f"deploy {apps.shop('v3')}")
    assert apps.state() == before
    new(f"deploy {apps.shop('v4')}")
    assert apps.served("shop") == "v4 green" and new("exec app/shop -- cat /data/log").split() == ["migrated"] * 3
