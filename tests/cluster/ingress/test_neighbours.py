"""An editor tries to get a neighbour's host names through previews, and a predecessor's traffic, on a real cluster."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.data.databases import Databases
from tests.cluster.lab.inside import entered
from tests.cluster.lab.registry import WEB
from tests.cluster.space import space
from tests.support.cluster.ingress.ingress import ingress, wait_for_response
from tests.support.git_server import git_server

_DOCKERFILE = (
    f"FROM {WEB}\nEXPOSE 8080\nCMD trap exit TERM; echo ok >/tmp/index.html; httpd -f -p 8080 -h /tmp & wait\n"
)


@pytest.mark.cannot("see the traffic of an earlier namespace of the same name")
def test_recreated_namespace_sees_only_its_own_traffic(ingress_on: Cluster) -> None:
    def counted() -> set[str]:
        return {each["host"] for each in ingress_on.api.items("/orchestr8/v1/traffic/reborn")}

    for host in ("predecessor.lab", "successor.lab"):
        with space(ingress_on.api, "reborn") as here:
            here.create(ingress("web", (host, "/", "missing")))
            with entered(ingress_on.lab.segment):
                wait_for_response(ingress_on.workers[0].ip, host, status=503)
            assert until(f"{host} is counted", counted, holds=lambda hosts, host=host: host in hosts) == {host}


@pytest.mark.slow
@pytest.mark.cannot("get a name below another namespace's wildcard through a preview")
def test_preview_is_not_named_below_a_neighbours_wildcard(ingress_on: Cluster, tmp_path: Path) -> None:
    def push_preview() -> dict[str, str]:
        def has_ended(source: dict) -> bool:
            ended = (each for each in source["application"]["previews"] if each["phase"] in ("Ready", "Failed"))
            return any(each["commit"] == commit for each in ended)

        commit = repository.commit({})
        cluster.api.request("POST", webhook, {})
        path = f"/orchestr8/v1/sources/{shop.name}"
        source = until("the preview has ended", lambda: cluster.api.items(path)[0], holds=has_ended, seconds=400)
        return source["application"]["previews"][0]

    def put_first(host: str) -> None:
        spec = shop.get("Ingress", "shop")["spec"]
        own = spec["rules"][-1]
        spec = {"rules": [own | {"host": host}, own], "tls": [spec["tls"][0] | {"hosts": [host, own["host"]]}]}
        cluster.kubectl(
            "patch", "ingress/shop", "-n", shop.name, "--as=ed", "--type=merge", "-p", json.dumps({"spec": spec})
        )

    cluster = ingress_on
    with (
        space(cluster.api, "preview-bank") as bank,
        space(cluster.api, "preview-shop") as shop,
        git_server(tmp_path, host="10.77.0.1", inside=cluster.inside) as repository,
    ):
        bank.create(ingress("bank", ("*.bank.lab", "/", "bank"), ("teller.lab", "/", "bank")))
        cluster.kubectl("create", "rolebinding", "ed", "-n", shop.name, "--clusterrole=edit", "--user=ed")
        repository.commit({"Dockerfile": _DOCKERFILE.encode()})
        options = "--host=shop.lab", "--branch=main", "--every=1h", "--previews=feature/*", "--timeout=2m"
        printed = Databases(cluster, shop).run("deploy", repository.url, *options)
        (webhook,) = re.findall(r"/orchestr8/v1/wake/\S+", printed)
        repository.git("checkout", "-qb", "feature/x")

        put_first("bank.lab")
        refused = push_preview()
        assert refused["phase"] == "Failed" and "*.bank.lab belongs to namespace preview-bank" in refused["message"]

        put_first("teller.lab")
        served = push_preview()
        assert served["phase"] == "Ready" and served["host"].endswith(".shop.lab"), served["message"]
    until("the preview is gone", lambda: cluster.api.items("/orchestr8/v1/clones"), holds=lambda items: not items)
