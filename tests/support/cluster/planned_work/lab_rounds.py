"""The planned work that a lab can do under load. It has no DRBD and no systemd."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from orchestr8.api.cluster.ingress_settings import READY_PATH
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.lab.inside import entered
from tests.cluster.space import Space, space
from tests.support.cluster.api_address import ADDRESS, announcer
from tests.support.cluster.ingress.ingress import wait_for_response
from tests.support.cluster.planned_work.shop import HOST, Shop
from tests.support.cluster.planned_work.visitors import Visitors

_BATCH_MILLISECONDS = 50


@contextlib.contextmanager
def shop_in_lab(cluster: Cluster) -> Iterator[Shop]:
    """Serve the shop at a floating address, and enter the clients' network. Ingress must be enabled."""
    with entered(cluster.lab.segment), contextlib.ExitStack() as cleanup:
        cleanup.callback(cluster.cli, "delete", "pv", "shared-db", "--ignore-not-found", "--wait=false")
        here = cleanup.enter_context(space(cluster.api, "shop"))
        cleanup.callback(cluster.cli, "uncordon", *(worker.name for worker in cluster.workers))
        cleanup.callback(cluster.cli, "cluster", "unset-address")
        cleanup.callback(cluster.repair)
        shop = Shop(cluster, here, ADDRESS)
        create_shop(shop)
        cluster.cli("cluster", "set-address", ADDRESS, "--timeout=90s", timeout_seconds=120)
        shop.wait_until_served(*(worker.ip for worker in cluster.workers))
        yield shop


def create_shop(shop: Shop) -> None:
    _create_shared_volume(shop.cluster, shop.space)
    shop.create_database("--storage-class=shared-db")
    shop.create_site("local", _BATCH_MILLISECONDS)


def do_planned_work(shop: Shop) -> Visitors:
    """Deploy, move the shop, drain the database's node, and restart every process as an upgrade does."""
    cluster, visitors = shop.cluster, Visitors(ADDRESS, HOST)
    names = {worker.name for worker in cluster.workers}
    with visitors.running():
        with visitors.during("deploy"):
            shop.deploy()
        with visitors.during("move the application"):
            (target,) = names - {shop.node_of("shop")}
            shop.cli("volume", "move", "shop-data", f"--to={target}", "--stop-pods")
            assert shop.node_of("shop") == target
        with visitors.during("drain the database"):
            node = shop.node_of("db")
            # The shop's local volume would keep it on this node.
            shop.cli("drain", node, "--pod-selector=orchestr8.io/database")
            assert node not in (shop.node_of("db"), announcer(cluster))
            shop.cli("uncordon", node)
        with visitors.during("restart masters and workers"):
            restart_masters(cluster)
            for name in sorted(names, key=announcer(cluster).__ne__):
                cluster.stop(name, "worker")
                cluster.start_worker(name)
                _wait_until_restarted(cluster, name)
    return visitors


def restart_masters(cluster: Cluster) -> None:
    for name in sorted((host.name for host in cluster.masters), key=cluster.leader().__eq__):
        cluster.stop(name, "master")
        cluster.start_master(name)
        cluster.wait_masters()


def _wait_until_restarted(cluster: Cluster, name: str) -> None:
    """The node stays Ready meanwhile, so ask its new worker for something."""
    until(f"{name} is connected", lambda: cluster.api.get(f"/api/v1/nodes/{name}/proxy/pods"), holds=bool, seconds=90)
    cluster.wait_nodes()
    wait_for_response(cluster.lab[name].ip, HOST, READY_PATH)


def _create_shared_volume(cluster: Cluster, here: Space) -> None:
    """All hosts see the lab's directory, so a volume in it follows its pod like a replicated one."""
    directory = cluster.lab.directory / here.name
    directory.mkdir()
    directory.chmod(0o777)
    spec = {
        "storageClassName": "shared-db",
        "capacity": {"storage": "1Gi"},
        "accessModes": ["ReadWriteOncePod"],
        "hostPath": {"path": str(directory), "type": "Directory"},
    }
    volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "shared-db"}, "spec": spec}
    cluster.api.request("POST", "/api/v1/persistentvolumes", volume)
