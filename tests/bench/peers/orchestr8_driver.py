"""orchestr8 with Podman. An application is a Deployment on the pod network."""

from __future__ import annotations

import compileall
import datetime as dt
import json
import random
from collections.abc import Callable
from typing import Any

from orchestr8.api.encoding import canonical
from orchestr8.client import access
from orchestr8.pki import ca, join_tokens
from tests.bench.machine import ROOT
from tests.bench.objects import CONFIG_MAPS, DEPLOYMENTS
from tests.bench.peers.app import NAME_VARIABLE, PORT, Version
from tests.bench.peers.driver import CPU_MILLICORES, MASTERS, MEMORY_MIB, WORKERS, Driver, run_on_each
from tests.cluster.api import NODES, is_ready, until
from tests.cluster.cluster import API_PORT, ORCHESTR8, RPC_PORT, SETTINGS, Cluster
from tests.cluster.lab import Host, Lab

_PLAIN_TEXT = {"spec": {"network": {"encrypt": "none"}}}
_STATUS = "/orchestr8/v1/status"
_TOKENS_NAMESPACE = f"/api/v1/namespaces/{join_tokens.NAMESPACE}"


class Orchestr8Driver(Driver):
    api_port = API_PORT

    def __init__(self, lab: Lab) -> None:
        super().__init__(lab)
        self._cluster = Cluster(lab, MASTERS, WORKERS)
        # An installed version has bytecode. With PYTHONDONTWRITEBYTECODE, a clone would compile at every start.
        compileall.compile_dir(ROOT / "orchestr8", quiet=1)

    def describe(self) -> str:
        ours, podman = (self.workers[0].run([each, "--version"]).stdout.split()[-1] for each in (ORCHESTR8, "podman"))
        return f"orchestr8 {ours} with Podman {podman}"

    def install(self) -> None:
        lines = self._cluster.start_first_master(f"--kubeconfig={self._cluster.kubeconfig}", waits=False)
        run_on_each(list(lines), lambda master: self._cluster.join_and_start(master.name, lines[master]))
        first = self.masters[0]
        self.tls = access.ssl_context(access.load([self._cluster.kubeconfig]))
        until("a leader has created the tokens' namespace", lambda: self.request("GET", _TOKENS_NAMESPACE), holds=bool)
        # The peers do not encrypt either.
        settings = until("the cluster has settings", lambda: self.request("GET", f"{SETTINGS}/cluster"), holds=bool)
        self.request("PUT", f"{SETTINGS}/cluster", settings | _PLAIN_TEXT)
        line = f"orchestr8 join {first.ip}:{RPC_PORT} {self._create_token()}"
        run_on_each(self.workers, lambda worker: self._cluster.join_and_start(worker.name, line))

    def _create_token(self) -> str:
        """Use the API, as `master init` does under systemd, and as Swarm's driver does."""
        token = join_tokens.new(random.SystemRandom(), ca.spki_sha256(access.load([self._cluster.kubeconfig]).ca_pem))
        expires = dt.datetime.now(dt.UTC) + join_tokens.WORKER_TTL
        secret = join_tokens.stored(token, role="worker", uses=len(self.workers), expires=expires)
        self.request("POST", f"{_TOKENS_NAMESPACE}/secrets", json.loads(canonical.encode(secret)))
        return token.text()

    def restart(self, host: Host) -> None:
        (self._cluster.start_master if host in self.masters else self._cluster.start_worker)(host.name)

    def is_healthy(self) -> bool:
        nodes = self.request("GET", NODES)["items"]
        if sum(is_ready(node) and not node["spec"].get("taints") for node in nodes) != len(self.workers):
            return False
        statuses = [self.request("GET", _STATUS, master=master) for master in self.masters]
        are_connected = all(each["connected"] for status in statuses for each in status["masters"])
        leaders = {status["leader"] for status in statuses}
        return are_connected and len(leaders) == 1 and None not in leaders

    def pull(self, worker: Host, version: Version) -> None:
        worker.run(["podman", "pull", "-q", version.image])

    def deploy(self, app: str, version: Version, replicas: int) -> None:
        self.request("POST", DEPLOYMENTS, _build_deployment(app, version, replicas))

    def update(self, app: str, version: Version, replicas: int) -> None:
        self.request("PUT", f"{DEPLOYMENTS}/{app}", _build_deployment(app, version, replicas))

    def remove(self, app: str) -> None:
        self.request("DELETE", f"{DEPLOYMENTS}/{app}")

    def write(self, master: Host, name: str, timeout_seconds: float) -> None:
        self.send(master, "POST", CONFIG_MAPS, {"metadata": {"name": name}, "data": {"a": "b"}}, timeout_seconds)

    def find_leader(self) -> Host:
        return self.lab[until("a master leads", lambda: self.request("GET", _STATUS)["leader"], holds=bool)]

    def read_term(self) -> int:
        return max(self.request("GET", _STATUS, master=master)["term"] for master in self.masters)

    def record_down_reports(self) -> Callable[[], int]:
        listed = self.request("GET", NODES)
        path = f"{NODES}?watch=true&timeoutSeconds=1&resourceVersion={listed['metadata']['resourceVersion']}"

        def count() -> int:
            was_ready = {node["metadata"]["name"]: is_ready(node) for node in listed["items"]}
            reports = 0
            for event in map(json.loads, self.send(self.masters[0], "GET", path).splitlines()):
                assert event["type"] != "ERROR", event
                name, ready = event["object"]["metadata"]["name"], is_ready(event["object"])
                reports += was_ready[name] and not ready
                was_ready[name] = ready
            return reports

        return count


def _build_deployment(app: str, version: Version, replicas: int) -> dict[str, Any]:
    container = {
        "name": "app",
        "image": version.image,
        "env": [{"name": NAME_VARIABLE, "value": app}],
        "ports": [{"containerPort": PORT}],
        "resources": {
            "requests": {"cpu": f"{CPU_MILLICORES}m", "memory": f"{MEMORY_MIB}Mi"},
            "limits": {"memory": f"{MEMORY_MIB}Mi"},
        },
    }
    template = {"metadata": {"labels": {"app": app}}, "spec": {"containers": [container]}}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": app},
        "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": app}}, "template": template},
    }
