"""Test that the last release is upgraded, rolled back and upgraded again under load, and that its backups restore."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from bundle.downloads import own_release
from tests.cluster.data.database_images import OLD_POSTGRES
from tests.cluster.lab.inside import entered
from tests.install import dist
from tests.install.busy_cluster import SECONDS, BusyCluster
from tests.install.conftest import FILE
from tests.install.looks import members, status
from tests.install.machine import addresses, machines
from tests.install.outside_servers import outside_servers, prepare_host
from tests.support.cli import released

pytestmark = pytest.mark.slow

POSTGRES_CLAIM, VALKEY_CLAIM = f"db-postgres{OLD_POSTGRES}", "cache-valkey"


class OrdersBackup(NamedTuple):
    """A backup that was taken under load, and the orders that were acknowledged before and after it."""

    id: str
    before: set[int]
    after: set[int]

    def check(self, restored: list[int]) -> None:
        assert self.before and self.before <= set(restored) <= self.after
        assert len(restored) == len(set(restored))


class Backups(NamedTuple):
    shop_volume: OrdersBackup
    wiki_volume: OrdersBackup
    postgres: OrdersBackup
    valkey: str
    state: str


@pytest.fixture
def cluster(root_of: Callable[[str], Path], tmp_path: Path) -> Iterator[BusyCluster]:
    with machines(root_of(own_release()), addresses("m1", "m2", "m3")) as hosts:
        first = hosts["m1"]
        with outside_servers(first.lab, tmp_path) as (s3, repository), entered(first.lab.segment):
            for host in hosts.values():
                prepare_host(host, s3)
            first.put(dist.released(), FILE)
            first.run(FILE, "cluster", "create", "--masters=m1,m2,m3", "--workers=m1,m2", timeout_seconds=SECONDS)
            first.put(dist.built(), FILE)
            yield BusyCluster(hosts, s3, repository)


def test_upgrade_rollback_second_upgrade_and_restore(cluster: BusyCluster, tmp_path: Path) -> None:
    cluster.create_databases(tmp_path)
    cluster.deploy_shop("v1")
    cluster.deploy_preview("v1")
    cluster.deploy_wiki("v1")
    with cluster.under_load():
        with cluster.stage("back up"):
            backups = back_up(cluster)
        with cluster.stage("upgrade"):
            upgrade(cluster, FILE, dist.version(), serving="v1")
            wait_for_applications(cluster)
        with cluster.stage("release after the upgrade"):
            cluster.release("v2")
        with cluster.stage("roll back"):
            upgrade(cluster, "--rollback", released.VERSION, serving="v2")
        with cluster.stage("release after the rollback"):
            cluster.release("v3")
        with cluster.stage("upgrade again"):
            upgrade(cluster, FILE, dist.version(), serving="v3")
            wait_for_applications(cluster)
        with cluster.stage("release after the second upgrade"):
            cluster.release("v4")
    for name, site in cluster.sites.items():
        print(f"{name}: {len(site.visitors.visits())} requests in total")
    restore_state(cluster, backups)
    restore_data(cluster, backups)
    cluster.release("v5")
    wait_for_applications(cluster)
    wait_until_nothing_fails(cluster)


def back_up(cluster: BusyCluster) -> Backups:
    """Back up everything, and then change the data that the visitors do not change."""

    def back_up_orders(name: str, claim: str) -> OrdersBackup:
        site = cluster.sites[name]
        before = site.acknowledged_orders()
        cluster.back_up_claim(site.namespace, claim)  # this may return a scheduled backup that began earlier
        return OrdersBackup(cluster.back_up_claim(site.namespace, claim), before, site.acknowledged_orders())

    def are_databases_verified() -> bool:
        events = cluster.items("events --field-selector reason=BackupVerified")
        return {POSTGRES_CLAIM, VALKEY_CLAIM} <= {each["involvedObject"]["name"] for each in events}

    cluster.run("create secret generic note --from-literal=text=old")
    cluster.run("database shell cache -- set note old")
    cluster.set_backup_target()
    # A state from the middle of a trial restore may have a temporary claim.
    cluster.master.wait_for("the databases' trial restores have passed", are_databases_verified, SECONDS)
    backups = Backups(
        shop_volume=back_up_orders("shop", "shop-data"),
        wiki_volume=back_up_orders("wiki", "data"),
        postgres=back_up_orders("shop", POSTGRES_CLAIM),
        valkey=cluster.back_up_claim("default", VALKEY_CLAIM),
        state=re.findall(r"orchestr8-\S+\.o8b", cluster.run("backup create"))[0],
    )
    cluster.run("delete secret note")
    cluster.run("database shell cache -- set note new")
    return backups


def upgrade(cluster: BusyCluster, argument: str, version: str, *, serving: str) -> None:
    running = cluster.containers()
    assert len(running) == 8
    assert f"done: every host runs {version}" in cluster.run(f"upgrade {argument}").splitlines()
    reported = status(cluster.master)
    assert {each["version"].removeprefix("v") for each in reported["masters"] + reported["nodes"]} == {version}
    assert members(cluster.master) == ("m1 m2 m3", "m1 m2")
    wait_until_nothing_fails(cluster)
    cluster.wait_for_operations()
    assert cluster.containers() == running
    cluster.check_pages(serving)


def restore_state(cluster: BusyCluster, backups: Backups) -> None:
    """The Compose project returns to its first version, the branches are released again, and the data stays."""
    cluster.run(f"backup restore {backups.state} --yes")
    assert cluster.run("get secret note -o jsonpath={.data.text} | base64 -d") == "old"
    pages = ["shop-v4", "preview-v4", "wiki-v1"]
    cluster.master.wait_for(
        f"the sites serve {pages}", lambda: [site.page() for site in cluster.sites.values()] == pages, SECONDS
    )
    cluster.wait_for_operations()
    for site in cluster.sites.values():
        site.check_orders()


def restore_data(cluster: BusyCluster, backups: Backups) -> None:
    shop, wiki = cluster.sites["shop"], cluster.sites["wiki"]
    cluster.run(f"volume restore shop-data --from {backups.shop_volume.id} --yes")
    backups.shop_volume.check(shop.orders_on_volume())
    cluster.run(f"volume restore data -n wiki --from {backups.wiki_volume.id} --yes")
    backups.wiki_volume.check(wiki.orders_on_volume())
    cluster.run(f"database restore db --from {backups.postgres.id} --yes")
    backups.postgres.check(shop.orders_in_database())
    assert cluster.run("database shell cache -- get note") == "new"
    cluster.run(f"database restore cache --from {backups.valkey} --yes")
    assert cluster.run("database shell cache -- get note") == "old"
    cluster.sites["preview"].check_orders()


def wait_for_applications(cluster: BusyCluster) -> None:
    def are_healthy() -> bool:
        health = {
            each["metadata"]["namespace"]: each.get("status", {}).get("health") for each in cluster.items("apps -A")
        }
        return health == {site.namespace: "Healthy" for site in cluster.sites.values()}

    cluster.master.wait_for("each site is a healthy application", are_healthy)


def wait_until_nothing_fails(cluster: BusyCluster) -> None:
    master = cluster.master
    cluster.run("status")
    master.wait_for(
        "nothing fails", lambda: all(each["severity"] != "failure" for each in status(master)["problems"]), 300
    )
