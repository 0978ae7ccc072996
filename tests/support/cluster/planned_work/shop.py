"""A site with one pod, one volume and one PostgreSQL, which is set up with the commands of the manual."""

from __future__ import annotations

import subprocess
import sys
import tempfile
import time
from pathlib import Path

from tests import ROOT
from tests.cluster.api import is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.data import database_images
from tests.cluster.lab import images
from tests.cluster.lab.lab import REGISTRY, REGISTRY_HOST
from tests.cluster.space import Object, Space
from tests.support.cluster.ingress.ingress import ingress, wait_for_response
from tests.support.cluster.planned_work.visitors import Visitors, assert_no_violations, find_violations

HOST = "shop.lab"
_POSTGRES = f"postgres:{database_images.OLD_POSTGRES}"
DATABASE_IMAGE, SHOP_IMAGE = f"{REGISTRY}/{_POSTGRES}", f"{REGISTRY}/shop:1"
_COMMAND_SECONDS = 1800


class Shop:
    """The Deployments ``shop`` and ``db`` in ``space``, which are served at the floating ``address``."""

    def __init__(self, cluster: Cluster, space: Space, address: str) -> None:
        self.cluster, self.space, self.address = cluster, space, address
        self.version = 0

    def cli(self, *arguments: str) -> str:
        return self.cluster.cli("-n", self.space.name, *arguments, timeout_seconds=_COMMAND_SECONDS)

    def create_database(self, *options: str) -> None:
        push = [sys.executable, "-m", __name__]
        self.cluster.lab[REGISTRY_HOST].run(push, cwd=str(ROOT), timeout_seconds=_COMMAND_SECONDS)
        self.cli("database", "create", "postgres", "db", f"--image={DATABASE_IMAGE}", "--timeout=25m", *options)
        self.query("create table orders (number int)")  # without a key, which would hide a repeated request

    def create_site(self, storage_class: str, batch_milliseconds: int) -> None:
        """Deploy the first version. It has a plain Ingress, because TLS would take most of an emulated CPU."""
        options = ("--port=8080", "--database=db", "--volume=/data:64Mi", f"--storage-class={storage_class}")
        self.deploy(*options, f"--env=BATCH_MS={batch_milliseconds}")
        site = ingress("shop", (HOST, "/", "shop"))
        site["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["port"] = {"number": 8080}
        self.space.create(site)

    def wait_until_served(self, *node_addresses: str) -> None:
        for address in (*node_addresses, self.address):
            wait_for_response(address, HOST)

    def deploy(self, *options: str, image: str = SHOP_IMAGE) -> None:
        self.version += 1
        version = f"--env=VERSION={self.version}"
        self.cli("deploy", "--name=shop", f"--image={image}", version, "--timeout=25m", *options)

    def query(self, sql: str) -> str:
        return self.cli("exec", "deploy/db", "--", "psql", "-U", "app", "-Atc", sql)

    def ready_pod(self, deployment: str) -> Object:
        def list_pods() -> list[Object]:
            return [pod for pod in self.space.objects("Pod") if pod["metadata"]["name"].startswith(f"{deployment}-")]

        def is_settled(pods: list[Object]) -> bool:
            return len(pods) == 1 and is_live(pods[0])

        return until(f"{deployment} has one ready pod", list_pods, holds=is_settled, seconds=600, step=0.25)[0]

    def node_of(self, deployment: str) -> str:
        return str(self.ready_pod(deployment)["spec"]["nodeName"])

    def stored_orders(self) -> list[int]:
        return [int(line) for line in self.query("select number from orders").split()]

    def check(self, visitors: Visitors) -> None:
        """Match the POSTs with the rows and with the lines on the volume. Then prove that the check can fail."""
        visits = visitors.visits()
        assert_no_violations(find_violations(visits, self.stored_orders()))
        lines = self.cli("exec", "deploy/shop", "--", "cat", "/data/orders").split()
        assert_no_violations(find_violations(visits, map(int, lines)))
        assert visits[-1].version == str(self.version)

        self.query("delete from orders where number = 1")
        assert visitors.send(3, "repeat", time.monotonic()).problem == ""
        planted = ["order 1 is stored 0 times", "order 3 is stored 2 times"]
        assert find_violations(visits, self.stored_orders()) == planted


def build_shop_image(database: images.Image) -> images.Image:
    """The shop's image is the database's with one more layer, which provides libpq and saves a second large pull."""
    with tempfile.TemporaryDirectory() as directory:
        program, source = Path(directory, "shop"), Path(__file__).with_name("shop.c")
        compiler = ["gcc", "-Os", "-s", "-Wall", "-Werror", "-I/usr/include/postgresql"]
        subprocess.run([*compiler, "-o", program, source, "-lpq"], check=True)
        layer = {"bin/shop": (program.read_bytes(), 0o755)}
    return images.stack("shop", "1", database, [layer], cmd=["shop"], keeps_volumes=False)


def _push_images() -> None:
    database = database_images.build(_POSTGRES)
    images.push(database, REGISTRY)
    images.push(build_shop_image(database), REGISTRY)


if __name__ == "__main__":
    _push_images()
