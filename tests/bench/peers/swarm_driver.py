"""Docker Swarm. An application is a replicated service on an overlay network, as in a stack."""

from __future__ import annotations

import base64
import json
import re
import ssl
import time
from collections.abc import Callable
from typing import Any
from urllib.parse import urlencode

from tests.bench.peers.app import NAME_VARIABLE, Version
from tests.bench.peers.driver import CPU_MILLICORES, MEMORY_MIB, WORKERS, Driver, run_on_each
from tests.cluster.lab import Host, Lab
from tests.cluster.lab.segment import run
from tests.support.docker_engine import ENVIRONMENT, DockerEngine

_NETWORK = "apps"
_TERM = re.compile(r"became (?:leader|follower|candidate) at term (\d+)")


class SwarmDriver(Driver):
    api_port = 2376

    def __init__(self, lab: Lab) -> None:
        super().__init__(lab)
        # Swarm secures its own traffic, but not the API. That certificate is optional, so creating it is not timed.
        certificate, key = str(lab.directory / "docker.crt"), str(lab.directory / "docker.key")
        addresses = ",".join(f"IP:{master.ip}" for master in self.masters)
        run(
            *("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"),
            *("-subj", "/CN=docker", "-addext", f"subjectAltName={addresses}", "-out", certificate, "-keyout", key),
        )
        self.tls = ssl.create_default_context(cafile=certificate)
        self.tls.load_cert_chain(certificate, key)
        api = {
            "hosts": ["unix:///run/docker.sock", f"tcp://0.0.0.0:{self.api_port}"],
            "tlsverify": True,
            "tlscacert": certificate,
            "tlscert": certificate,
            "tlskey": key,
        }
        self._engines = {host: DockerEngine(host, api if host in self.masters else None) for host in lab.hosts}

    def describe(self) -> str:
        return f"Docker Swarm {read_docker_version(self.workers[0])}"

    def install(self) -> None:
        run_on_each(self.lab.hosts, self.restart)
        first, *others = self.masters
        self._engines[first].run("swarm", "init", f"--advertise-addr={first.ip}")
        tokens = self.request("GET", "/swarm")["JoinTokens"]

        def join(host: Host) -> None:
            token = tokens["Manager" if host in self.masters else "Worker"]
            self._engines[host].run("swarm", "join", f"--token={token}", f"--advertise-addr={host.ip}", first.ip)

        for master in others:
            join(master)
        run_on_each(self.workers, join)
        self.request("POST", "/networks/create", {"Name": _NETWORK, "Driver": "overlay"})

    def restart(self, host: Host) -> None:
        self._engines[host].start()

    def is_healthy(self) -> bool:
        views = [self.request("GET", "/nodes", master=master) for master in self.masters]
        return all(len(nodes) == len(self.lab.hosts) and all(map(_is_available, nodes)) for nodes in views)

    def pull(self, worker: Host, version: Version) -> None:
        self._engines[worker].run("pull", "-q", version.image)

    def deploy(self, app: str, version: Version, replicas: int) -> None:
        self.request("POST", "/services/create", _build_service(app, version, replicas))

    def update(self, app: str, version: Version, replicas: int) -> None:
        index = self.request("GET", f"/services/{app}")["Version"]["Index"]
        self.request("POST", f"/services/{app}/update?version={index}", _build_service(app, version, replicas))

    def remove(self, app: str) -> None:
        self.request("DELETE", f"/services/{app}")

    def write(self, master: Host, name: str, timeout_seconds: float) -> None:
        config = {"Name": name, "Data": base64.b64encode(b"b").decode()}
        self.send(master, "POST", "/configs/create", config, timeout_seconds)

    def find_leader(self) -> Host:
        (leader,) = (node for node in self.request("GET", "/nodes") if node.get("ManagerStatus", {}).get("Leader"))
        return self.lab[leader["Description"]["Hostname"]]

    def read_term(self) -> int:
        """Read the term from the managers' logs, because the API does not report it."""
        logs = "".join((master.directory / "dockerd.log").read_text(errors="replace") for master in self.masters)
        return max(map(int, _TERM.findall(logs)))

    def record_down_reports(self) -> Callable[[], int]:
        since = time.time()

        def count() -> int:
            query = urlencode({"since": since, "until": time.time(), "filters": json.dumps({"type": ["node"]})})
            events = map(json.loads, self.send(self.masters[0], "GET", f"/events?{query}").splitlines())
            changes = (event["Actor"]["Attributes"] for event in events)
            return sum(change.get("state.new") == "down" and change["name"] in WORKERS for change in changes)

        return count


def read_docker_version(host: Host) -> str:
    """Return the version of dockerd, and run the programs that it starts."""
    script = "dockerd --version && containerd --version && runc --version && docker --version"
    return host.run(["sh", "-c", script], env=ENVIRONMENT).stdout.split()[2].partition("+")[0].rstrip(",")


def _is_available(node: dict[str, Any]) -> bool:
    is_reachable = node.get("ManagerStatus", {}).get("Reachability", "reachable") == "reachable"
    return is_reachable and node["Status"]["State"] == "ready"


def _build_service(app: str, version: Version, replicas: int) -> dict[str, Any]:
    memory = {"MemoryBytes": MEMORY_MIB << 20}
    return {
        "Name": app,
        "Mode": {"Replicated": {"Replicas": replicas}},
        "TaskTemplate": {
            # `docker service create` also adds the digest. Without it, every task would contact the registry.
            "ContainerSpec": {"Image": f"{version.image}@{version.digest}", "Env": [f"{NAME_VARIABLE}={app}"]},
            "Resources": {"Reservations": {"NanoCPUs": CPU_MILLICORES * 10**6, **memory}, "Limits": memory},
            "Placement": {"Constraints": ["node.role==worker"]},
            "Networks": [{"Target": _NETWORK}],
        },
        "EndpointSpec": {"Mode": "dnsrr"},  # a virtual IP needs IPVS, which not every kernel has
    }
