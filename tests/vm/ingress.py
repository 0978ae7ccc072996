"""An Ingress for the Service ``web``, and checks of what the proxy serves."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator

from tests.vm.cluster import Cluster, Object
from tests.vm.qemu import until

HOSTS = ("first.test", "second.test", "third.test", "fourth.test")
REQUESTS = 12


def ingress(host: str) -> Object:
    path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "web", "port": {"name": "http"}}}}
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": {"name": "web"},
        "spec": {"rules": [{"host": host, "http": {"paths": [path]}}]},
    }


@contextlib.contextmanager
def ingress_enabled(cluster: Cluster) -> Iterator[None]:
    cluster.configure(ingress={"enabled": True})
    try:
        yield
    finally:
        cluster.configure(ingress={"enabled": False})
        until("the proxy is deleted", lambda: not proxy_restarts(cluster))


def assert_serves_only(cluster: Cluster, host: str, page: str) -> None:
    """Wait until ``host`` is served, then check that every request gets the correct response."""
    until(f"the proxy serves {host}", lambda: cluster.get(80, host=host)[0] == 200)
    until("only the current proxy process listens", lambda: len(listening_proxies(cluster)) == 1)
    for _ in range(REQUESTS):
        answers = {each: cluster.get(80, host=each) for each in HOSTS}
        assert {each: status for each, (status, _) in answers.items()} == dict.fromkeys(HOSTS, 404) | {host: 200}
        assert answers[host][1].startswith(page)


def listening_proxies(cluster: Cluster) -> set[str]:
    return set(re.findall(r"pid=(\d+)", cluster.vm.run("ss -Hltnp sport = :80")))


def proxy_restarts(cluster: Cluster) -> list[int]:
    pods = cluster.list("pods", "kube-system")
    return [each["restartCount"] for pod in pods for each in pod["status"].get("containerStatuses", ())]
