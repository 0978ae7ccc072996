"""A cluster of real processes in a lab, set up with the CLI as an operator would.

    with lab_of("m1", "m2", "m3", "w1", "w2", registry=True) as lab, Cluster(lab, ["m1", ...], ["w1", ...]) as cluster:
        registry.start(lab); cluster.start_masters(); cluster.start_workers()
        cluster.cli("get", "pods"); cluster.kubectl("get", "pods"); cluster.api.items(PODS)

All three clients run on the network segment, outside the hosts. Each role logs to ``lab.directory/HOST-ROLE.log``.
If the block raises an exception, the tail of every log is printed.
"""

from __future__ import annotations

import re
import shlex
import signal
import socket
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import Any

from orchestr8.util.names import host_port
from tests.cluster.api import NODES, Api, is_ready, until
from tests.cluster.lab import Host, HostProcess, Lab, LabFailed
from tests.cluster.lab.inside import Inside

BIN = Path(sys.executable).parent
ORCHESTR8, KUBECTL = str(BIN / "orchestr8"), str(BIN / "kubectl")
API_PORT, RPC_PORT = 6443, 7443
_JOIN_LINE = re.compile(r"orchestr8 (join \S+ \S+.*)")
# Podman's service logs these in bursts, which would push the worker's own lines out of a failure report.
_PODMAN_NOISE = re.compile("IdleTracker|Failed to json encode error|The storage 'driver' option")
SETTINGS = "/apis/orchestr8.io/v1/clustersettings"


class Cluster:
    """Masters and workers on the hosts of a lab.

    ``kubeconfig`` is the administrator's and lists every master. ``inside`` runs functions on the clients' network
    segment. ``programs`` overrides the `orchestr8` command per host, to run another version or add a wrapper.
    """

    def __init__(self, lab: Lab, masters: Sequence[str], workers: Sequence[str]) -> None:
        self.lab = lab
        self.masters = [lab[name] for name in masters]
        self.workers = [lab[name] for name in workers]
        self.kubeconfig = lab.directory / "admin.kubeconfig"
        self.processes: dict[str, HostProcess] = {}  # by host and role: m1-master, w1-worker
        self.programs: dict[str, list[str]] = {}
        self.inside = Inside(lab.segment)

    def __enter__(self) -> Cluster:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is not None:
            print(f"\nthe end of each log:\n{self.logs()}", file=sys.stderr)
        self.inside.__exit__(kind, error, trace)

    # -- lifecycle ----------------------------------------------------------------------------------

    def start_masters(self) -> None:
        """Initialise the first master, join and start the others, and wait for a leader and a working API."""
        for host, line in self.start_first_master().items():
            self.join(host.name, line)
            self.start_master(host.name)
        self.connect()
        self.wait_masters()
        self.allow_plain_text()

    def allow_plain_text(self) -> None:
        """Turn encryption off if the kernel has no WireGuard, and then return to the default settings."""
        if kernel_has_wireguard(self.masters[0]):
            return
        until("the cluster has settings", lambda: self.api.items(SETTINGS), holds=bool)
        for encrypt in ("none", None):
            change = {"spec": {"network": {"encrypt": encrypt}}}
            self.api.request("PATCH", f"{SETTINGS}/cluster", change, media_type="application/merge-patch+json")
            until(
                "encryption is off",
                lambda: self.api.get(f"{SETTINGS}/cluster")["status"]["network"],
                holds=lambda network: network["mode"] == "direct",
            )

    def start_first_master(self, *init_options: str, waits: bool = True) -> dict[Host, str]:
        """Initialise and start the first master. Return the join command of each other master."""
        first, *others = self.masters
        members = [f"--member={host.name}={host_port(host.ip, RPC_PORT)}" for host in others]
        init = [*self._program(first.name), "master", "init", f"--name={first.name}", f"--address={first.ip}", *members]
        printed = first.run([*init, *init_options]).stdout
        self.start_master(first.name)
        if waits:
            self._wait_listening(first)
        lines = [found[0] for found in _JOIN_LINE.finditer(printed) if "--master" in found[0]]
        return dict(zip(others, lines, strict=True))

    def connect(self) -> None:
        """Create the administrator's kubeconfig, and wait for a working API."""
        first = self.masters[0]
        self.kubeconfig.write_text(first.run([*self._program(first.name), "kubeconfig"]).stdout)
        self.kubeconfig.chmod(0o600)
        self.api = Api(self.inside, self.kubeconfig)
        until("the API answers", lambda: self.api.items(NODES), holds=lambda _: True)

    def start_workers(self) -> None:
        """Join each worker with its own token, start it, and wait until all nodes are ready."""
        for host in self.workers:
            line = self.cli("token", "create", f"--address={host_port(self.masters[0].ip, RPC_PORT)}")
            self._join(host, _JOIN_LINE.findall(line)[0])
            self.start_worker(host.name)
        self.wait_nodes()

    def join(self, name: str, line: str) -> None:
        """Run a join command that a master printed on the named host."""
        self._join(self.lab[name], _JOIN_LINE.findall(line)[0])

    def join_and_start(self, name: str, line: str) -> None:
        """Run a join command with --foreground, so that the same process then runs the role."""
        _, address, token, *options = shlex.split(_JOIN_LINE.findall(line)[0])
        self.lab[name].write("/root/join-token", token, 0o600)
        role = "master" if "--master" in options else "worker"
        self._start(name, role, ["join", address, "--token-file=/root/join-token", "--foreground", *options])

    def start_master(self, name: str) -> None:
        """Start the master on a host that is already set up."""
        self._start(name, "master")

    def start_worker(self, name: str) -> None:
        self._start(name, "worker")

    def kill(self, name: str, role: str) -> None:
        """Send SIGKILL to the role's main process, and wait for it to exit."""
        process = self.processes.pop(f"{name}-{role}")
        process.kill()
        process.wait(timeout=60)

    def stop(self, name: str, role: str) -> None:
        """Stop the role gracefully, as before an upgrade."""
        process = self.processes.pop(f"{name}-{role}")
        process.send_signal(signal.SIGTERM)
        assert process.wait(timeout=60) == 0

    def repair(self) -> None:
        """Undo all faults: boot every host, restore every link, start every role and wait for ready nodes."""
        self.lab.heal()
        for host, role in [(host, "master") for host in self.masters] + [(host, "worker") for host in self.workers]:
            if not host.is_on:
                host.boot()
            process = self.processes.get(f"{host.name}-{role}")
            if process is None or process.poll() is not None:
                self._start(host.name, role)
            else:
                process.send_signal(signal.SIGCONT)
        self.wait_masters()
        self.wait_nodes()

    def wait_masters(self) -> None:
        """Wait until all masters agree on a leader and are connected to each other."""
        until(
            "all masters are connected and agree on a leader",
            lambda: [self.api.at(master.ip).get("/orchestr8/v1/status") for master in self.masters],
            holds=lambda statuses: (
                all(status["quorum"] and all(each["connected"] for each in status["masters"]) for status in statuses)
                and len({status["leader"] for status in statuses}) == 1
            ),
            seconds=60,
        )

    def wait_nodes(self) -> None:
        """Wait until the ready nodes are exactly the workers, and have their pod ranges and no taints."""
        names = {host.name for host in self.workers}
        until(
            "all workers are ready nodes",
            lambda: {node["metadata"]["name"] for node in self.api.items(NODES) if _is_available(node)},
            holds=lambda ready: ready == names,
            seconds=60,
        )

    def leader(self) -> str:
        """Return the name of the leader, as reported by a reachable master."""
        return str(until("a master leads", self.status, holds=lambda status: status.get("leader"))["leader"])

    # -- clients ------------------------------------------------------------------------------------

    def cli(self, *arguments: str, check: bool = True, timeout_seconds: float = 60) -> str:
        """Run `orchestr8 ...` as the administrator, and return its standard output."""
        return self._client(ORCHESTR8, *arguments, check=check, timeout_seconds=timeout_seconds)

    def kubectl(self, *arguments: str, check: bool = True, timeout_seconds: float = 60) -> str:
        return self._client(KUBECTL, *arguments, check=check, timeout_seconds=timeout_seconds)

    def status(self) -> dict[str, Any]:
        """Return the status from the first reachable master, even without a quorum."""
        return self.api.get("/orchestr8/v1/status")

    def logs(self, lines: int = 40) -> str:
        """Return the last lines of every role's log."""
        parts = []
        for file in sorted(self.lab.directory.glob("*-*.log")):
            logged = file.read_text(errors="replace").splitlines()
            tail = [line for line in logged if not _PODMAN_NOISE.search(line)][-lines:]
            parts.append("\n".join([f"--- {file.name}", *tail]))
        return "\n".join(parts)

    def diagnostics(self) -> str:
        """Describe the nodes, pods, warnings and logs, so that a rare failure can be explained from its report."""
        try:
            nodes = [(node["metadata"]["name"], is_ready(node)) for node in self.api.items(NODES)]
            pods, events = self.api.items("/api/v1/pods"), self.api.items("/api/v1/events?fieldSelector=type%3DWarning")
        except Exception as error:  # noqa: BLE001 - the test may have broken the cluster in any way
            return f"cannot read the API: {error!r}\n{self.logs()}"
        lines = [f"nodes and their readiness: {nodes}"]
        for pod in pods:
            meta, status = pod["metadata"], pod["status"]
            states = [each["state"] for each in status.get("containerStatuses", ())]
            lines.append(
                f"pod {meta['namespace']}/{meta['name']} on {pod['spec'].get('nodeName')}: "
                f"{status['phase']} {status.get('message', '')} {states}"
            )
        for event in sorted(events, key=lambda each: int(each["metadata"]["resourceVersion"]))[-20:]:
            lines.append(f"warning {event['involvedObject'].get('name')} {event.get('reason')}: {event.get('message')}")
        return "\n".join([*lines, self.logs()])

    def _client(self, program: str, *arguments: str, check: bool, timeout_seconds: float) -> str:
        home = self.lab.directory / "client"  # so that kubectl's caches are deleted with the lab
        environment = ["env", f"KUBECONFIG={self.kubeconfig}", f"HOME={home}"]
        return self.lab.outside([*environment, program, *arguments], check=check, timeout_seconds=timeout_seconds)

    # -- internals ----------------------------------------------------------------------------------

    def _join(self, host: Host, line: str) -> None:
        host.run([*self._program(host.name), *shlex.split(line)])

    def _wait_listening(self, master: Host) -> None:
        process = self.processes[f"{master.name}-master"]

        def dial() -> bool:
            if process.poll() is not None:
                raise LabFailed(f"the master on {master.name} ended with {process.returncode}: see its log")
            try:
                socket.create_connection((master.ip, RPC_PORT), timeout=1).close()
            except OSError:
                return False
            return True

        until(f"{master.name} listens", lambda: self.inside(dial), holds=bool)

    def _start(self, name: str, role: str, arguments: Sequence[str] = ()) -> None:
        with (self.lab.directory / f"{name}-{role}.log").open("ab") as log:
            self.processes[f"{name}-{role}"] = self.lab[name].popen(
                [*self._program(name), *(arguments or [role])], stdout=log, stderr=subprocess.STDOUT
            )

    def _program(self, host: str) -> list[str]:
        return self.programs.get(host, [ORCHESTR8])


def kernel_has_wireguard(host: Host) -> bool:
    created = host.run(["ip", "link", "add", "o8wgtest", "type", "wireguard"], check=False).returncode == 0
    if created:
        host.run(["ip", "link", "delete", "o8wgtest"])
    return created


def _is_available(node: dict[str, Any]) -> bool:
    taints = {taint["key"] for taint in node.get("spec", {}).get("taints", ())}
    is_tainted = not taints.isdisjoint({"node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"})
    return is_ready(node) and not is_tainted and "podCIDR" in node.get("spec", {})
