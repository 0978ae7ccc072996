"""Benchmark of the memory and CPU time of a single master that serves ten idle add-ons.

The add-ons apply their definitions and an object of each kind, read discovery and OpenAPI as Argo CD does, and list and
watch 300 collections. For a minute, which includes a bookmark for every watch, they then only renew their Leases and
replace the watches that time out.
"""

from __future__ import annotations

import time
from contextlib import ExitStack, closing
from functools import partial
from itertools import cycle, islice
from typing import Any

from tests.bench.api.addon_definitions import ADDONS, definitions
from tests.bench.api.http2 import Http2Client
from tests.bench.client import JSON, Requests, Way
from tests.bench.figures import Figure, Series
from tests.bench.machine import memory_mb, own_cpu_seconds, wait_until_quiet
from tests.cluster.api import until
from tests.cluster.cluster import Cluster

_DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
_LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
_APPLY = "application/apply-patch+yaml"
_DISCOVERY = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
_OPENAPI_V2 = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"
_WATCHES, _IDLE_SECONDS = 300, 60
_LEADERS, _RENEW_SECONDS = 6, 2  # controller-runtime's default; the other add-ons elect no leader
_RENEWALS_PER_NEW_WATCH = 4  # client-go replaces each watch after five to ten minutes


def measure(cluster: Cluster) -> list[Figure]:
    (master,) = cluster.processes.values()
    pid = master.inner_pid
    way, http2 = Way(cluster.inside, cluster.kubeconfig), Way(cluster.inside, cluster.kubeconfig, "h2")
    empty = memory_mb(pid)
    with Requests(way, way.servers[0], timeout_seconds=60) as send, ExitStack() as stack:
        _install(send)
        _read_documents(way, send)
        clients = [Http2Client(stack.enter_context(http2.connect(way.servers[0]).sock)) for _ in range(ADDONS)]
        collections = _collections(send)
        for client, path in islice(zip(cycle(clients), cycle(collections)), _WATCHES):
            client.open_watch(_watch_path(path, send("GET", f"{path}?limit=500")))
        wait_until_quiet([pid])
        started, used = time.monotonic(), own_cpu_seconds(pid)
        _stay_idle(send, clients, collections)
        percent = 100 * (own_cpu_seconds(pid) - used) / (time.monotonic() - started)
        memory = memory_mb(pid)
    beside = [Series("anonymous", [memory["anonymous"]]), Series("RSS without add-ons", [empty["rss"]])]
    return [
        Figure("a master with ten add-ons: RSS", "MB", [memory["rss"]], target=150.0, beside=beside),
        Figure("a master with ten add-ons: CPU time", "% of a core", [percent], target=2.0),
    ]


def _install(send: Requests) -> None:
    for definition in definitions():
        path, spec = f"{_DEFINITIONS}/{definition['metadata']['name']}", definition["spec"]
        send.bytes("PATCH", f"{path}?fieldManager=installer", definition, _APPLY)
        until(f"{path} is served", partial(send, "GET", path), holds=lambda each: each["status"]["conditions"])
        _apply_object(send, spec)


def _apply_object(send: Requests, spec: dict[str, Any]) -> None:
    version, names = f"{spec['group']}/v1", spec["names"]
    body = {"apiVersion": version, "kind": names["kind"], "metadata": {"name": "one"}, "spec": {}}
    send("PATCH", f"/apis/{version}/namespaces/default/{names['plural']}/one?fieldManager=installer", body, _APPLY)


def _read_documents(way: Way, send: Requests) -> None:
    documents = [("/api", _DISCOVERY), ("/apis", _DISCOVERY), ("/openapi/v2", _OPENAPI_V2)]
    documents += [(each["serverRelativeURL"], JSON) for each in send("GET", "/openapi/v3")["paths"].values()]
    with closing(way.connect(way.servers[0], timeout_seconds=60)) as connection:
        for path, accept in documents:
            connection.request("GET", path, headers={"Accept": accept, "Accept-Encoding": "gzip"})
            response = connection.getresponse()
            assert response.read() and response.status == 200, (path, response.status)


def _collections(send: Requests) -> list[str]:
    """Return the path of every collection that can be watched."""
    groups = [f"/apis/{each['preferredVersion']['groupVersion']}" for each in send("GET", "/apis")["groups"]]
    return [
        f"{prefix}/{resource['name']}"
        for prefix in ("/api/v1", *groups)
        for resource in send("GET", prefix)["resources"]
        if "watch" in resource["verbs"]
    ]


def _watch_path(collection: str, since: dict[str, Any]) -> str:
    return f"{collection}?watch=true&allowWatchBookmarks=true&resourceVersion={since['metadata']['resourceVersion']}"


def _stay_idle(send: Requests, clients: list[Http2Client], collections: list[str]) -> None:
    spec = {"holderIdentity": "operator", "leaseDurationSeconds": 15}
    leases = [send("POST", _LEASES, {"metadata": {"name": f"leader-{each}"}, "spec": spec}) for each in range(_LEADERS)]
    watches, started = zip(cycle(clients), cycle(collections)), time.monotonic()
    for number in range(_IDLE_SECONDS * _LEADERS // _RENEW_SECONDS):
        time.sleep(max(0.0, started + (number + 1) * _RENEW_SECONDS / _LEADERS - time.monotonic()))
        lease = leases[number % _LEADERS]
        lease["spec"]["renewTime"] = time.strftime("%Y-%m-%dT%H:%M:%S.000000Z", time.gmtime())
        lease.update(send("PUT", f"{_LEASES}/{lease['metadata']['name']}", lease))
        if number % _RENEWALS_PER_NEW_WATCH == 0:
            client, path = next(watches)
            client.open_watch(f"{_watch_path(path, lease)}&timeoutSeconds=1")
