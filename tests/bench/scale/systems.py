"""The two control planes, each pinned to one core, with their simulated nodes on the other."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Callable
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.bench.client import Way
from tests.bench.machine import ROOT
from tests.cluster.cluster import ORCHESTR8, RPC_PORT, Cluster
from tests.cluster.lab import Lab
from tests.cluster.lab.inside import Inside
from tests.kubernetes import server as kubernetes_server

MASTER_CORE, NODE_CORE = 0, 1
_POD_RANGE = "10.64.0.0/12"
_CLIENT_LIMITS = ("--kube-api-qps=500", "--kube-api-burst=500")  # the defaults alone would hold it to 20 pods a second


class SimulatedNodes:
    """The process of hollow.py or fake_kubelets.py."""

    def __init__(self, process):
        self._process = process

    def count_settled(self):
        return self._order("count")

    def power_off(self, count):
        """Switch off the nodes with the highest numbers."""
        self._order(f"off {count}")

    def _order(self, line):
        print(line, file=self._process.stdin, flush=True)
        response = self._process.stdout.readline()
        assert response, f"the simulated nodes exited with {self._process.wait()}"
        return int(response)


@dataclass
class System:
    """``masters()`` returns the PIDs of each master's processes. ``restart()`` kills and starts a master."""

    name: str
    way: Way
    nodes: SimulatedNodes
    masters: Callable[[], list[list[int]]]
    restart: Callable[[], None]
    cluster: Cluster | None = None


@contextmanager
def pinned(core):
    """Pin this thread, and the threads and processes that it starts."""
    before = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {core})
    try:
        yield
    finally:
        os.sched_setaffinity(0, before)


@contextmanager
def simulated_nodes(module, *arguments, popen=subprocess.Popen, log=None):
    program = [sys.executable, "-m", f"tests.bench.scale.{module}", *map(str, arguments)]
    with popen(program, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, cwd=ROOT, text=True) as process:
        try:
            yield SimulatedNodes(process)
        finally:
            process.kill()


@contextmanager
def orchestr8(size):
    """Run the masters, the hollow nodes and one real worker, ``w1``."""
    names = [f"m{number + 1}" for number in range(size.masters)]
    with Lab(hosts=[*names, "w1"]) as lab, Cluster(lab, names, ["w1"]) as cluster, Inside(lab.segment) as inside:
        master = ["taskset", "-c", str(MASTER_CORE), "env", f"ORCHESTR8_NETWORK_CLUSTER_CIDR={_POD_RANGE}", ORCHESTR8]
        cluster.programs = dict.fromkeys(names, master) | {"w1": ["taskset", "-c", str(NODE_CORE), ORCHESTR8]}
        cluster.start_masters()
        cluster.start_workers()
        pki = cluster.masters[0].directory / "var/lib/upper/orchestr8/master/pki"
        addresses = ",".join(f"{host.ip}:{RPC_PORT}" for host in cluster.masters)

        def restart():
            leader = cluster.leader()
            cluster.kill(leader, "master")
            cluster.start_master(leader)

        def masters():
            return [[cluster.processes[f"{name}-master"].inner_pid] for name in names]

        with (
            pinned(NODE_CORE),
            (lab.directory / "hollow-nodes.log").open("w") as log,
            simulated_nodes("hollow", pki, size.nodes, addresses, popen=lab.popen_outside, log=log) as nodes,
        ):
            yield System("orchestr8", Way(inside, cluster.kubeconfig), nodes, masters, restart, cluster)


@contextmanager
def kubernetes(size):
    """Run one kube-apiserver, etcd, scheduler and controller manager, whatever ``size.masters`` is."""
    with (
        tempfile.TemporaryDirectory() as directory,
        pinned(MASTER_CORE),
        kubernetes_server.Server(Path(directory)) as server,
    ):
        common = (f"--kubeconfig={server.kubeconfig}", "--leader-elect=false", "--secure-port=0", *_CLIENT_LIMITS)
        programs = kubernetes_server.PROGRAM.parent
        server.run(str(programs / "kube-scheduler"), *common)
        server.run(
            str(programs / "kube-controller-manager"),
            *common,
            *("--allocate-node-cidrs", f"--cluster-cidr={_POD_RANGE}"),
            "--node-eviction-rate=100",  # the default evicts from one node every ten seconds
        )

        def restart():
            with pinned(MASTER_CORE):
                server.restart()

        way = Way(lambda function, *arguments: function(*arguments), server.kubeconfig)
        with pinned(NODE_CORE), simulated_nodes("fake_kubelets", server.kubeconfig, size.nodes) as nodes:
            yield System(server.versions(), way, nodes, lambda: [server.pids], restart)
