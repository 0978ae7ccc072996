"""Combinations that took a site down, with the real PostgreSQL and HAProxy that the simulation only models."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from orchestr8.api.network.request_holds import UNSCHEDULED_SECONDS_MAX
from orchestr8.api.operation import API_VERSION
from tests.cluster.api import Refused, is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.data import database_images
from tests.cluster.data.database_images import OLD_POSTGRES
from tests.cluster.data.databases import Databases
from tests.cluster.lab.segment import LabFailed
from tests.cluster.space import Object, Space
from tests.support.cluster.ingress.ingress import ingress, wait_for_response
from tests.support.cluster.ingress.long_holds import HOLD_SECONDS, long_holds
from tests.support.cluster.ingress.visitors import Visitors

pytestmark = pytest.mark.slow

HOST = "combined.lab"
_SLOW_LINK = ("tbf", "rate", "2mbit", "burst", "64kb", "latency", "50ms")


class Shop(Databases):
    """A site with a volume, which stores a row in its database for each request."""

    def image(self, version: int = OLD_POSTGRES) -> str:
        return f"--image={database_images.push(self.cluster, f'postgres:{version}')}"

    def deploy(self, *options: str) -> str:
        return self.run("deploy", "--name=shop", self.image(), *options)

    def pod(self, name: str) -> Object:
        pods = filter(is_live, self.space.objects("Pod"))
        return next(pod for pod in pods if pod["metadata"]["name"].startswith(f"{name}-"))

    def nodes(self, name: str) -> list[str]:
        """Return the node of a Deployment's pod, and then the other one."""
        return sorted((each.name for each in self.cluster.workers), key=self.pod(name)["spec"]["nodeName"].__ne__)

    def wait_for_step(self, text: str) -> None:
        def list_steps() -> list[str]:
            operations = self.cluster.api.items(f"/apis/{API_VERSION}/namespaces/{self.space.name}/operations")
            return [each.get("status", {}).get("step", "") for each in operations]

        until(f"an operation is {text}", list_steps, holds=lambda steps: text in " ".join(steps), seconds=300)

    @contextmanager
    def visited(self) -> Iterator[Visitors]:
        """Send a request every second. Each must succeed, and be stored once."""
        addresses = [worker.ip for worker in self.cluster.workers]
        # Each released request opens a connection, and PostgreSQL accepts 100.
        with Visitors(addresses, HOST, interval_seconds=1, timeout_seconds=HOLD_SECONDS, max_waiting=60) as visitors:
            visitors.wait_for_all_so_far()
            yield visitors
            visitors.wait_for_all_so_far()
        assert {each.result() for each in visitors.answers} == {(200, b"stored\n")}
        stored = self.shell("-Atc", "select string_agg(number::text, ' ' order by number) from rows")
        assert list(map(int, stored.split())) == list(range(len(visitors.answers)))

    @contextmanager
    def moving(self, name: str, claim: str, terminals: ThreadPoolExecutor) -> Iterator[None]:
        """Move a Deployment's volume, over a link that is too slow for the copy until the block ends."""
        (source, target), pod = self.nodes(name), self.pod(name)["metadata"]["name"]
        self.cluster.lab[source].run(["tc", "qdisc", "add", "dev", "eth0", "root", *_SLOW_LINK])
        try:
            move = terminals.submit(self.run, "volume", "move", claim, f"--to={target}", "--stop-pods")
            until(
                "the move has stopped the pod",
                lambda: [each["metadata"]["name"] for each in self.space.objects("Pod")],
                holds=lambda names: pod not in names,
                seconds=120,
            )
            yield
            assert not move.done()
        finally:
            self.cluster.lab[source].run(["tc", "qdisc", "del", "dev", "eth0", "root"])
        move.result()

    def add_ballast(self, name: str) -> None:
        self.run("exec", f"deploy/{name}", "--", "dd", "if=/dev/urandom", "of=/data/ballast", "bs=1M", "count=40")


@pytest.fixture(scope="module")
def patient_cluster(ingress_on: Cluster) -> Iterator[Cluster]:
    with long_holds(ingress_on):
        yield ingress_on


@pytest.fixture
def shop(patient_cluster: Cluster, namespace: str) -> Shop:
    shop = Shop(patient_cluster, Space(patient_cluster.api, namespace))
    shop.run("database", "create", "postgres", "db", "--size=512Mi", shop.image())
    shop.shell("-c", "create table rows (number int)")
    shop.deploy("--port=8080", "--database=db", "--volume=/data:256Mi")
    site = ingress("site", (HOST, "/", "shop"))
    site["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["port"] = {"number": 8080}
    shop.space.create(site)
    for worker in patient_cluster.workers:
        wait_for_response(worker.ip, HOST, "/cgi-bin/row?null")
    return shop


@pytest.fixture
def terminals(shop: Shop) -> Iterator[ThreadPoolExecutor]:
    with ThreadPoolExecutor() as pool:
        yield pool


def test_deploy_during_a_move_holds_requests_or_is_undone(shop: Shop, terminals: ThreadPoolExecutor) -> None:
    shop.add_ballast("shop")
    with shop.visited():
        with shop.moving("shop", "shop-data", terminals):
            good = terminals.submit(shop.deploy, "--env=VERSION=2", "--release-command=/bin/true")
            shop.wait_for_step("waiting for operation move-")
        good.result()
    with shop.moving("shop", "shop-data", terminals):
        crashing = terminals.submit(shop.deploy, "--env=VERSION=3", "--env=CRASH=1")
        shop.wait_for_step("waiting for operation move-")
    with pytest.raises(LabFailed, match=r"previous\s+release\s+is\s+running\s+again"):
        crashing.result()
    assert shop.run("exec", "deploy/shop", "--", "sh", "-c", "echo $VERSION") == "2\n"
    assert wait_for_response(shop.cluster.workers[0].ip, HOST, "/cgi-bin/row?null") == "stored\n"


def test_cordon_is_refused_while_the_site_serves(shop: Shop) -> None:
    (own, other), uid = shop.nodes("shop"), shop.pod("shop")["metadata"]["uid"]
    with shop.visited():
        for node, *command in (
            (own, "deploy", "--name=shop", shop.image(), "--env=VERSION=2"),
            (own, "set", "env", "deploy/shop", "VERSION=2"),
            (other, "volume", "move", "shop-data", f"--to={other}", "--stop-pods"),
        ):
            shop.run("cordon", node)
            try:
                with pytest.raises(LabFailed, match=rf"orchestr8\s+uncordon\s+{node}"):
                    shop.run(*command)
            finally:
                shop.run("uncordon", node)
    assert shop.pod("shop")["metadata"]["uid"] == uid


def test_slow_database_move_holds_requests_and_migrations(shop: Shop, terminals: ThreadPoolExecutor) -> None:
    shop.add_ballast("db")
    migration = """--release-command=sh -c 'psql "$DATABASE_URL" -c "create table added as select 7"'"""
    with shop.visited() as visitors:
        with shop.moving("db", f"db-postgres{OLD_POSTGRES}", terminals):
            deploy = terminals.submit(shop.deploy, migration)
            shop.wait_for_step("waiting for operation move-")
            until(
                "the hold has outlasted the wait for a pod that fits nowhere",
                lambda: sum(not each.done() for each in visitors.answers),
                holds=lambda waiting: waiting > 2 * UNSCHEDULED_SECONDS_MAX,
                seconds=120,
            )
        deploy.result()
    assert shop.shell("-Atc", "select * from added") == "7"


def test_upgrade_holds_requests_and_refuses_the_old_manifest(shop: Shop, terminals: ThreadPoolExecutor) -> None:
    old, version = shop.space.get("Deployment", "db")["spec"], database_images.NEW_POSTGRES
    with shop.visited():
        upgrade = terminals.submit(shop.run, "database", "upgrade", "db", f"--to={version}", shop.image(version))
        until(
            "the Deployment has the new server",
            lambda: shop.space.get("Deployment", "db")["spec"]["template"],
            holds=old["template"].__ne__,
            seconds=400,
        )
        with pytest.raises(Refused, match="that would break operation"):
            shop.space.patch("Deployment", "db", {"spec": old})
        upgrade.result()
    assert shop.shell("-Atc", "show server_version").startswith(f"{version}.")
