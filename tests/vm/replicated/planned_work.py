"""The planned work of the promise, under load, for a shop and a PostgreSQL whose volumes are replicated."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from tests.cluster.lab.inside import entered
from tests.cluster.space import space
from tests.install import dist
from tests.support.cluster.ingress.long_holds import long_holds
from tests.support.cluster.planned_work.lab_rounds import restart_masters
from tests.support.cluster.planned_work.shop import DATABASE_IMAGE, HOST, Shop
from tests.support.cluster.planned_work.visitors import REQUESTS_PER_SECOND, Visitors
from tests.vm.qemu import Vm, until
from tests.vm.replicated.cluster import MASTERS, VmCluster
from tests.vm.replicated.release import worker_version
from tests.vm.replicated.volume import VOLUMES, read_volume
from tests.vm.replicated.workload import purge_volumes

ADDRESS = "192.0.2.100"
DEPLOY, MOVE, UPGRADE, REBOOT = "deploy", "move the application", "upgrade", "reboot every host"
BATCH_MILLISECONDS = 500  # a commit takes both emulated VMs about 60 ms
_EMULATED_REQUESTS_PER_SECOND = 1  # at 5, a VM on a 2 GHz core cannot start a pod within a hold
_ENABLE_INGRESS = '{"spec": {"ingress": {"enabled": true}}}'
_DRAIN_TIMEOUT = "--timeout=25m"


@contextlib.contextmanager
def shop_in_vms(cluster: VmCluster) -> Iterator[Shop]:
    """Serve the shop at a floating address, and enter the clients' network."""

    def delete_after_failure(error_type: object, *_: object) -> None:
        if error_type is not None:  # ``space`` would keep the namespace, whose pods starve the next tests
            print(cluster.diagnostics())
            cluster.cli("delete", "namespace", "shop")

    with entered(cluster.lab.segment), contextlib.ExitStack() as cleanup:
        if cluster.spare.is_emulated:  # a database then needs 50-85 s to move on a 2 GHz core, even with little load
            cleanup.enter_context(long_holds(cluster))
        cleanup.callback(purge_volumes, cluster)
        shop = Shop(cluster, cleanup.enter_context(space(cluster.api, "shop")), ADDRESS)
        cleanup.push(delete_after_failure)
        cleanup.callback(cluster.cli, "patch", "clustersettings", "cluster", "-p", '{"spec": {"ingress": null}}')
        cleanup.callback(cluster.cli, "cluster", "unset-address")
        cleanup.callback(cluster.repair)
        create_shop(cluster, shop)
        yield shop


def create_shop(cluster: VmCluster, shop: Shop) -> None:
    shop.create_database("--replicated", "--size=512Mi")
    shop.create_site("replicated", BATCH_MILLISECONDS)
    cluster.cli("patch", "clustersettings", "cluster", "--type=merge", "-p", _ENABLE_INGRESS)
    cluster.cli("cluster", "set-address", ADDRESS, "--timeout=10m")
    pinned = shop.ready_pod("shop")["spec"]["containers"][0]["image"].replace(":1@", "@")  # as a node lists it
    for vm in cluster.vms:
        for image in (DATABASE_IMAGE, pinned):
            cluster.wait_for_image(vm, image)
    wait_until_protected(cluster)
    shop.wait_until_served(*(vm.address for vm in cluster.vms))


def do_planned_work(cluster: VmCluster, shop: Shop) -> Visitors:
    rate = _EMULATED_REQUESTS_PER_SECOND if cluster.spare.is_emulated else REQUESTS_PER_SECOND
    visitors = Visitors(ADDRESS, HOST, per_second=rate)
    with ThreadPoolExecutor() as pool:
        list(pool.map(install_next_version, cluster.vms))
    with visitors.running():
        with visitors.during(DEPLOY):
            shop.deploy()
        with visitors.during(MOVE):
            move_application(shop)
        with visitors.during(UPGRADE):
            restart_with_next_version(cluster)
        with visitors.during(REBOOT):
            reboot_every_host(cluster, shop)
    return visitors


def move_application(shop: Shop) -> None:
    node = shop.node_of("shop")
    shop.cli("drain", node, "--pod-selector=orchestr8.io/application", _DRAIN_TIMEOUT)
    assert shop.node_of("shop") != node
    shop.cli("uncordon", node)


def install_next_version(vm: Vm) -> None:
    """Unpack the release without running it. This would starve an emulated VM, so it precedes the load."""
    vm.copy(dist.variant(), "/root/orchestr8")
    vm.run("./orchestr8 install --role=worker && sync")


def restart_with_next_version(cluster: VmCluster) -> None:
    """Restart in the order of `orchestr8 upgrade`, which itself refuses masters that have no systemd."""
    restart_masters(cluster)
    for vm in cluster.vms:
        wait_until_protected(cluster)
        vm.run("systemctl restart orchestr8-worker")
        until(f"{vm.name} runs the next version", lambda vm=vm: worker_version(cluster, vm) == dist.later())
        cluster.wait_ready(vm)


def reboot_every_host(cluster: VmCluster, shop: Shop) -> None:
    """Let the cluster reboot the workers. A master is down with each of them, as if they shared a host."""
    masters = sorted(MASTERS, key=cluster.leader().__ne__)
    with ThreadPoolExecutor(1) as pool:
        drain = pool.submit(shop.cli, "drain", *(vm.name for vm in cluster.vms), "--reboot", _DRAIN_TIMEOUT)
        for vm in cluster.vms:
            # qemu exits instead of rebooting.
            until(f"{vm.name} shuts down", lambda vm=vm: drain.done() or not vm.is_on, seconds=1800)
            assert not vm.is_on, drain.result()
            with _master_rebooting(cluster, masters.pop(0)):
                vm.power_off()
                vm.power_on()
        print(drain.result())
    for name in masters:
        with _master_rebooting(cluster, name):
            cluster.leader()
    wait_until_protected(cluster)


def wait_until_protected(cluster: VmCluster) -> None:
    def are_protected(listing: dict[str, list[dict[str, object]]]) -> bool:
        return {read_volume(each).state for each in listing["items"]} == {"Protected"}

    cluster.wait_for("all volumes are protected", VOLUMES, are_protected)


@contextlib.contextmanager
def _master_rebooting(cluster: VmCluster, name: str) -> Iterator[None]:
    cluster.stop(name, "master")
    cluster.lab[name].power_off()
    yield
    cluster.boot_masters(name)
    cluster.wait_masters()
