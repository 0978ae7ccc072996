"""Nomad with its Docker driver. An application is a service job with a dynamic port, as in `nomad job init`."""

from __future__ import annotations

import json
import ssl
from collections.abc import Callable
from typing import Any

from tests import ROOT
from tests.bench.peers.app import NAME_VARIABLE, PORT, Version
from tests.bench.peers.driver import MEMORY_MIB, Driver, run_on_each
from tests.bench.peers.swarm_driver import read_docker_version
from tests.cluster.api import until
from tests.cluster.lab import Host, Lab
from tests.support.docker_engine import DockerEngine

_NOMAD = str(ROOT / ".tmp" / "nomad" / "bin" / "nomad")
_CONFIG = "/etc/nomad.d/nomad.hcl"
_CPU_MHZ = 20  # the others' 10 millicores, on a core of 2 GHz
_AGENT = """\
data_dir = "/var/lib/nomad"
bind_addr = "{ip}"
disable_update_check = true
disable_anonymous_signature = true
consul {{
  auto_advertise = false
  server_auto_join = false
  client_auto_join = false
}}
vault {{
  enabled = false
}}
tls {{
  http = true
  rpc = true
  verify_server_hostname = true
  verify_https_client = true
  ca_file = "{pki}/nomad-agent-ca.pem"
  cert_file = "{pki}/global-{role}-nomad.pem"
  key_file = "{pki}/global-{role}-nomad-key.pem"
}}
"""
_SERVER = """\
server {{
  enabled = true
  bootstrap_expect = 3
  server_join {{
    retry_join = {servers}
    retry_interval = "1s"  # a server that starts before the others would otherwise wait 30 s
  }}
}}
"""
_CLIENT = """\
client {{
  enabled = true
  servers = {servers}
  network_interface = "eth0"  # a lab host has no default route
  options = {{
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"
  }}
}}
"""


class NomadDriver(Driver):
    api_port = 4646

    def __init__(self, lab: Lab) -> None:
        super().__init__(lab)
        self._pki = lab.directory / "nomad-pki"
        self._engines = {worker: DockerEngine(worker) for worker in self.workers}

    def describe(self) -> str:
        version = self.masters[0].run([_NOMAD, "version"]).stdout.split()[1].removeprefix("v")
        return f"Nomad {version} with Docker {read_docker_version(self.workers[0])}"

    def install(self) -> None:
        self._pki.mkdir()
        addresses = [f"-additional-ipaddress={master.ip}" for master in self.masters]
        for kind, *options in (["ca"], ["cert", "-server", *addresses], ["cert", "-client"], ["cert", "-cli"]):
            self.masters[0].run([_NOMAD, "tls", kind, "create", *options], cwd=str(self._pki))
        self.tls = ssl.create_default_context(cafile=self._pki / "nomad-agent-ca.pem")
        self.tls.load_cert_chain(self._pki / "global-cli-nomad.pem", self._pki / "global-cli-nomad-key.pem")
        run_on_each(self.masters, self._start_agent)
        run_on_each(self.workers, lambda worker: self._engines[worker].start())
        # A client that finds no leader waits at least 15 s before it registers again.
        until("a server leads", lambda: self.request("GET", "/v1/status/leader"), holds=bool, seconds=60)
        run_on_each(self.workers, self._start_agent)

    def restart(self, host: Host) -> None:
        if host in self.workers:
            self._engines[host].start()
        self._start_agent(host)

    def is_healthy(self) -> bool:
        nodes = self.request("GET", "/v1/nodes")
        if sum(map(_is_available, nodes)) != len(self.workers):
            return False
        voters = sum(server["Voter"] for server in self.request("GET", "/v1/operator/raft/configuration")["Servers"])
        leaders = {self.request("GET", "/v1/status/leader", master=master) for master in self.masters}
        return voters == len(self.masters) and len(leaders) == 1

    def pull(self, worker: Host, version: Version) -> None:
        self._engines[worker].run("pull", "-q", version.image)

    def deploy(self, app: str, version: Version, replicas: int) -> None:
        self.request("POST", "/v1/jobs", {"Job": _build_job(app, version, replicas)})

    def update(self, app: str, version: Version, replicas: int) -> None:
        self.deploy(app, version, replicas)

    def remove(self, app: str) -> None:
        self.request("DELETE", f"/v1/job/{app}?purge=true")

    def write(self, master: Host, name: str, timeout_seconds: float) -> None:
        self.send(master, "PUT", f"/v1/var/{name}", {"Items": {"a": "b"}}, timeout_seconds)

    def find_leader(self) -> Host:
        address = self.request("GET", "/v1/status/leader").partition(":")[0]
        return next(master for master in self.masters if master.ip == address)

    def read_term(self) -> int:
        agents = (self.request("GET", "/v1/agent/self", master=master) for master in self.masters)
        return max(int(agent["stats"]["raft"]["term"]) for agent in agents)

    def record_down_reports(self) -> Callable[[], int]:
        def list_reports() -> set[tuple[str, int]]:
            nodes = [self.request("GET", f"/v1/node/{node['ID']}") for node in self.request("GET", "/v1/nodes")]
            events = ((node["Name"], event) for node in nodes for event in node["Events"])
            return {(name, each["CreateIndex"]) for name, each in events if each["Message"] == "Node heartbeat missed"}

        before = list_reports()
        return lambda: len(list_reports() - before)

    def _start_agent(self, host: Host) -> None:
        role, settings = ("server", _SERVER) if host in self.masters else ("client", _CLIENT)
        servers = json.dumps([master.ip for master in self.masters])
        host.write(_CONFIG, (_AGENT + settings).format(ip=host.ip, pki=self._pki, role=role, servers=servers))
        with (host.directory / "nomad.log").open("ab") as log:
            host.popen([_NOMAD, "agent", f"-config={_CONFIG}"], stdout=log, stderr=log)


def _is_available(node: dict[str, Any]) -> bool:
    return node["Status"] == "ready" and (node["Drivers"] or {}).get("docker", {}).get("Healthy", False)


def _build_job(app: str, version: Version, replicas: int) -> dict[str, Any]:
    task = {
        "Name": "app",
        "Driver": "docker",
        "Config": {"image": version.image, "ports": ["http"]},
        "Env": {NAME_VARIABLE: app},
        "Resources": {"CPU": _CPU_MHZ, "MemoryMB": MEMORY_MIB},
    }
    group = {
        "Name": "app",
        "Count": replicas,
        "Networks": [{"DynamicPorts": [{"Label": "http", "To": PORT}]}],
        # By default, Nomad fills one worker first, whose dockerd would then start all containers.
        "Spreads": [{"Attribute": "${node.unique.name}", "Weight": 100}],
        "Tasks": [task],
    }
    return {"ID": app, "Type": "service", "TaskGroups": [group]}
