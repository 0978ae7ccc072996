"""A site with one pod and one database fails and repeats no request while either pod is replaced."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestr8.api.cluster.ingress_settings import READY_PATH
from orchestr8.api.network.request_holds import HELD_SINCE
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.objects import APPLICATION_LABEL
from tests.cluster.api import until
from tests.cluster.clients.programs import Program
from tests.cluster.cluster import Cluster
from tests.cluster.ingress.conftest import apply
from tests.cluster.lab.registry import WEB
from tests.cluster.manifests import service
from tests.support.cluster.ingress.ingress import ingress, wait_for_response
from tests.support.cluster.ingress.visitors import (
    DATABASE,
    SERVER,
    SITE,
    Visitors,
    restart,
    wait_until_stored,
    workload,
)

_IMAGES = "/apis/orchestr8.io/v1/loadedimages?labelSelector=orchestr8.io/build"
_PORT = {"name": "http", "port": 80, "targetPort": 8080}


def test_no_request_fails_during_restarts_and_drains(ingress_on: Cluster, kubectl: Program) -> None:
    host = "held.lab"
    apply(kubectl, service("db", _PORT), service("site", _PORT), ingress("site", (host, "/", "site")))
    apply(kubectl, workload("db", DATABASE), workload("site", SITE))
    addresses = [worker.ip for worker in ingress_on.workers]
    for address in addresses:
        wait_until_stored(address, host)

    def pod_field(app: str, field: str) -> str:
        return kubectl("get", "pods", f"--selector=app={app}", f"--output=jsonpath={{.items[0].{field}}}").stdout

    with Visitors(addresses, host) as visitors:
        visitors.wait_for_all_so_far()
        for app in ("site", "db"):
            restart(kubectl, app)
            visitors.wait_for_all_so_far()
        for drain in (ingress_on.cli, kubectl):
            node = pod_field("db", "spec.nodeName")
            try:
                drain("drain", node, "--pod-selector=app in (db, site)", "--ignore-daemonsets")
            finally:
                kubectl("uncordon", node)
            assert pod_field("db", "spec.nodeName") != node
            visitors.wait_for_all_so_far()
    assert {each.result() for each in visitors.answers} == {(200, b"stored\n")}

    kubectl("scale", "deployment/site", "--replicas=0")
    slices = until(
        "the site has lost its pod",
        lambda: kubectl("get", "endpointslices", "--selector=kubernetes.io/service-name=site", "--output=json").stdout,
        holds=lambda text: '"ready": true' not in text,
    )
    assert HELD_SINCE not in slices


def test_only_the_users_of_a_database_wait_for_it(ingress_on: Cluster, kubectl: Program) -> None:
    """The test decides when the database is ready, so the neighbour provably answers while the site is held."""
    database, site, neighbour = workload("db", DATABASE), workload("site", SITE), workload("blog", DATABASE)
    database["metadata"]["labels"] = {DATABASE_LABEL: "db"}
    probe = {"exec": {"command": ["test", "-e", "/tmp/ready"]}, "periodSeconds": 1}
    database["spec"]["template"]["spec"]["containers"][0]["readinessProbe"] = probe
    site["spec"]["template"]["spec"]["containers"][0]["envFrom"] = [{"secretRef": {"name": "db"}}]
    for each in (site, neighbour):
        each["metadata"]["labels"] = {APPLICATION_LABEL: each["metadata"]["name"]}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db", "labels": {DATABASE_LABEL: "db"}}}
    sites = ingress("sites", ("user.lab", "/", "site"), ("neighbour.lab", "/", "blog"))
    apply(kubectl, secret, *(service(name, _PORT) for name in ("db", "site", "blog")), sites)
    apply(kubectl, database, site, neighbour)

    def wait_for_database_pod(other_than: str = "") -> str:
        command = ("get", "pods", "--selector=app=db", "--field-selector=status.phase=Running", "--output=name")
        return until(
            "the database runs", lambda: kubectl.out(*command).strip(), holds=lambda name: name not in ("", other_than)
        )

    kubectl("exec", first := wait_for_database_pod(), "--", "touch", "/tmp/ready")
    addresses = [worker.ip for worker in ingress_on.workers]
    for address in addresses:
        for host in ("user.lab", "neighbour.lab"):
            wait_until_stored(address, host)
    with Visitors(addresses, "user.lab") as users, Visitors(addresses, "neighbour.lab") as neighbours:
        users.wait_for_all_so_far()
        kubectl("rollout", "restart", "deployment/db")
        second, sent = wait_for_database_pod(other_than=first), len(users.answers)
        until("each proxy has new requests", lambda: len(users.answers), holds=lambda count: count > sent + 4)
        neighbours.wait_for_all_so_far()
        assert not any(each.done() for each in users.answers[sent:])
        kubectl("exec", second, "--", "touch", "/tmp/ready")
        users.wait_for_all_so_far()
    assert {each.result() for each in (*users.answers, *neighbours.answers)} == {(200, b"stored\n")}


def test_requests_are_held_once_the_node_of_a_site_and_a_database_has_lost_power(
    ingress_on: Cluster, cluster: Cluster, kubectl: Program, namespace: str
) -> None:
    """The site ``slow`` returns after the database, so it needs its own hold.

    The test evicts the lost pods itself, so that a slow machine cannot miss the hold.
    """
    survivor, lost = cluster.workers
    sites = ingress("sites", ("site.lab", "/", "site"), ("slow.lab", "/", "slow"))
    apply(kubectl, *(service(name, _PORT) for name in ("db", "site", "slow")), sites)
    workloads = {
        survivor: [workload("site", SITE)],
        lost: [workload("db", DATABASE), workload("slow", DATABASE, initialDelaySeconds=4)],
    }
    for host, deployments in workloads.items():
        (other,) = (each.name for each in cluster.workers if each is not host)
        kubectl("cordon", other)
        try:
            for each in deployments:
                each["spec"]["template"]["spec"]["tolerations"] = [{"operator": "Exists", "effect": "NoExecute"}]
                apply(kubectl, each)
            kubectl("wait", "--for=condition=Available", "deployment", "--all", "--timeout=120s")
        finally:
            kubectl("uncordon", other)
    for name in ("site.lab", "slow.lab"):
        wait_until_stored(survivor.ip, name)
    lost.power_off()
    try:
        read = ("exec", "-n", "kube-system", f"ingress-{survivor.name}", "--", "/usr/bin/cat", "/run/haproxy/holds")
        until(
            "the proxy holds all three Services",
            lambda: kubectl.out(*read),
            holds=lambda text: text.split().count(namespace) == 3,
        )
        with Visitors([survivor.ip], "site.lab") as site, Visitors([survivor.ip], "slow.lab") as slow:
            until("requests are waiting", lambda: site.answers and slow.answers, holds=bool)
            kubectl("delete", "pods", "--selector=app in (db, slow)", "--wait=false")
            slow.wait_for_all_so_far()
            site.wait_for_all_so_far()
    finally:
        cluster.repair()
        wait_for_response(lost.ip, "site.lab", READY_PATH)


@pytest.fixture
def source(ingress_on: Cluster, namespace: str) -> Iterator[Path]:
    directory = ingress_on.lab.directory / namespace
    directory.mkdir()
    (directory / "Dockerfile").write_text(f"FROM {WEB}\nEXPOSE 8080\nCMD {json.dumps(['sh', '-c', SERVER])}\n")
    yield directory
    ingress_on.cli("delete", "deployment", "--all", "--cascade=foreground", "-n", namespace)
    for image in ingress_on.api.items(_IMAGES):
        ingress_on.cli("image", "remove", image["metadata"]["name"])


def test_each_request_is_stored_once_during_a_deploy_and_a_move_of_the_volume(
    ingress_on: Cluster, kubectl: Program, namespace: str, source: Path
) -> None:
    def deploy(*options: str) -> None:
        ingress_on.cli("deploy", str(source), "--name=shop", "-n", namespace, *options, timeout_seconds=300)

    host = "stored.lab"
    page = "PAGE=echo $QUERY_STRING >>/data/rows; echo; echo stored"
    deploy("--volume=/data", "-e", page)
    site = ingress("site", (host, "/", "shop"))
    site["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["port"] = {"number": 8080}
    apply(kubectl, site)
    addresses = [worker.ip for worker in ingress_on.workers]
    for address in addresses:
        wait_for_response(address, host, "/cgi-bin/row")
    with Visitors(addresses, host) as visitors:
        visitors.wait_for_all_so_far()
        deploy("-e", "VERSION=2", "--release-command", "true")
        visitors.wait_for_all_so_far()
        pods = json.loads(kubectl.out("get", "pods", "--field-selector=status.phase=Running", "--output=json"))
        (spec,) = (each["spec"] for each in pods["items"])
        claim = next(each["persistentVolumeClaim"] for each in spec["volumes"] if "persistentVolumeClaim" in each)
        other = next(worker.name for worker in ingress_on.workers if worker.name != spec["nodeName"])
        move = ("volume", "move", claim["claimName"], "--to", other, "--stop-pods", "-n", namespace)
        ingress_on.cli(*move, timeout_seconds=300)
        visitors.wait_for_all_so_far()
    assert {each.result() for each in visitors.answers} == {(200, b"stored\n")}
    rows = kubectl.out("exec", "deployment/shop", "--", "cat", "/data/rows").split()
    assert sorted(map(int, rows)) == list(range(len(visitors.answers)))
