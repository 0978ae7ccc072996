"""An application on another host recovers by itself when its replicated database fails over."""

from __future__ import annotations

from tests.support.cluster.ingress.ingress import wait_for_response
from tests.support.cluster.planned_work.shop import HOST
from tests.vm.qemu import until
from tests.vm.replicated.cluster import VmCluster
from tests.vm.replicated.planned_work import move_application, shop_in_vms


def test_an_idle_connection_ends_with_the_lost_database(cluster: VmCluster) -> None:
    with shop_in_vms(cluster) as shop:
        if shop.node_of("shop") == shop.node_of("db"):
            move_application(shop)
        survivor, lost = cluster.vm(shop.node_of("shop")), cluster.vm(shop.node_of("db"))
        shop.wait_until_served(survivor.address)  # the shop keeps this request's connection, without a timeout
        shop.query("insert into orders values (1)")
        application, database = shop.ready_pod("shop"), shop.ready_pod("db")["metadata"]["uid"]

        def connections() -> list[str]:
            table = shop.cli("exec", "deploy/shop", "--", "cat", "/proc/net/tcp")
            return [line for line in table.splitlines() if f":{5432:04X} 01 " in line]

        assert len(connections()) == 1
        lost.power_off()
        until(
            "the pod is deleted", lambda: all(each["metadata"]["uid"] != database for each in shop.space.objects("Pod"))
        )
        until("the idle connection has ended", lambda: not connections(), seconds=60)
        assert shop.node_of("db") == survivor.name
        wait_for_response(survivor.address, HOST)
        assert shop.stored_orders() == [1]
        now = shop.ready_pod("shop")
        assert now["metadata"]["uid"] == application["metadata"]["uid"]
        assert now["status"]["containerStatuses"] == application["status"]["containerStatuses"]
