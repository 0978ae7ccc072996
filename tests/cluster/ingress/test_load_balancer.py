"""The promise about planned work behind a plain HAProxy, on a network that cannot have a floating address."""

from __future__ import annotations

import datetime as dt
import json

import pytest

from orchestr8.api.cluster.ingress_settings import TEMPLATE_ANNOTATION
from tests.cluster.api import is_ready, until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.ingress.authority import pebble
from tests.cluster.ingress.conftest import PROXIES
from tests.cluster.lab import registry
from tests.cluster.lab.inside import entered
from tests.cluster.lab.lab import REGISTRY_HOST
from tests.cluster.space import Space
from tests.support.cluster.ingress.ingress import AUTHORITY, wait_for_response
from tests.support.cluster.planned_work.balancer import ROUTER, balancer, route
from tests.support.cluster.planned_work.lab_rounds import create_shop
from tests.support.cluster.planned_work.shop import HOST, Shop
from tests.support.cluster.planned_work.visitors import Visitors

SECURE_HOST = f"secure.{HOST}"
ALLOWED = "nginx.ingress.kubernetes.io/whitelist-source-range"


def power_cycle(cluster, name):
    """Stop the host without a shutdown, which would give the balancer more time than the drain did."""
    cluster.kill(name, "worker")
    cluster.lab[name].power_off()
    cluster.lab[name].boot()
    route(cluster.lab, cluster.lab[name])
    cluster.start_worker(name)
    until(f"{name} is connected", lambda: cluster.api.get(f"/api/v1/nodes/{name}/proxy/pods"), holds=bool, seconds=90)
    cluster.wait_nodes()


def replace_proxies(cluster):
    """The proxies look as they do after an upgrade that has changed their template."""
    old = {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in cluster.api.items(PROXIES)}
    cluster.cli("annotate", "-n", "kube-system", "pod", *old, f"{TEMPLATE_ANNOTATION}=old", "--overwrite")
    until(
        "every proxy is new",
        lambda: [pod["metadata"]["uid"] for pod in cluster.api.items(PROXIES) if is_ready(pod)],
        holds=lambda uids: len(set(uids) - set(old.values())) == len(old),
        seconds=400,
        step=1,
    )


def do_planned_work(shop, visitors):
    cluster, first = shop.cluster, shop.node_of("shop")
    (second,) = {worker.name for worker in cluster.workers} - {first}
    with visitors.during("deploy"):
        shop.deploy()
    for name, other in ((second, first), (first, second)):
        with visitors.during(f"drain and reboot {name}"):
            if shop.node_of("shop") == name:
                shop.cli("volume", "move", "shop-data", f"--to={other}", "--stop-pods")
            shop.cli("drain", name, "--ignore-daemonsets", "--delete-emptydir-data")
            power_cycle(cluster, name)
            shop.cli("uncordon", name)
    with visitors.during("restart every process, and replace the proxies"):
        for name, role in (("m1", "master"), (first, "worker"), (second, "worker")):
            cluster.stop(name, role)
            cluster.repair()
        replace_proxies(cluster)
    with visitors.during("shut down without a drain"):
        cluster.lab[first].run([ORCHESTR8, "worker", "stop", "--shutdown"], timeout_seconds=180)
        cluster.processes.pop(f"{first}-worker").wait(timeout=60)
        cluster.lab[first].power_off()


@pytest.mark.slow
def test_planned_work_behind_a_load_balancer_fails_and_repeats_no_request(lab_of):
    with lab_of("m1", "w1", "w2", "lb", registry=True) as lab, Cluster(lab, ["m1"], ["w1", "w2"]) as cluster:
        route(lab, *{*lab.hosts, lab[REGISTRY_HOST]})
        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        address, now = lab["lb"].ip, dt.datetime.now(dt.UTC)
        with entered(lab.segment), pebble(cluster, lab[REGISTRY_HOST], AUTHORITY, now, names_are=address) as authority:
            # Users often trust their whole private network, which includes the nodes.
            trusted = [f"{host.ip}/32" for host in (lab["lb"], *cluster.workers)]
            acme = {"directory": authority.directory, "caBundle": authority.trust}
            spec = {"ingress": {"enabled": True, "trustedProxies": trusted, "proxyProtocol": True, "acme": acme}}
            cluster.cli("patch", "clustersettings", "cluster", "--type=merge", "-p", json.dumps({"spec": spec}))
            shop = Shop(cluster, Space(cluster.api, "default"), address)
            create_shop(shop)
            with balancer(cluster, lab["lb"]):
                shop.wait_until_served()
                shop.cli("delete", "ingress", "shop")
                shop.deploy(f"--host={SECURE_HOST}")
                for allowed, status in ((address, 403), (ROUTER, 200)):
                    shop.cli("annotate", "ingress", "shop", f"{ALLOWED}={allowed}/32", "--overwrite")
                    for each in (*(worker.ip for worker in cluster.workers), address):
                        wait_for_response(each, SECURE_HOST, status=status, trust=authority.issuer)
                visitors = Visitors(address, SECURE_HOST, authority.issuer, per_second=10)
                with visitors.running():
                    do_planned_work(shop, visitors)
                shop.check(visitors)
