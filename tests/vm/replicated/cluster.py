"""A cluster whose workers run in VMs under systemd, while its three masters and its clients run natively in a lab.

DRBD needs its own kernel, but nothing else does, and emulation is slow. The VMs are attached to the lab's bridge in
their own subnet, and the bridge's namespace routes between the two subnets.
"""

from __future__ import annotations

import contextlib
import json
import platform
import re
import signal
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from tests.cluster.api import NODES, is_ready, until
from tests.cluster.cluster import RPC_PORT, Cluster
from tests.cluster.lab import Lab, registry
from tests.cluster.lab.lab import REGISTRY, REGISTRY_HOST
from tests.cluster.lab.segment import PREFIX
from tests.vm import images, qemu
from tests.vm.qemu import GATEWAY, TIMEOUT_SECONDS, Vm
from tests.vm.replicated.partitions import Partitions

Object = dict[str, Any]

MASTERS = ("m1", "m2", "m3")
FEATURE = "ReplicatedVolumes"

_JUMBO_MTU = 9000  # each packet is expensive under emulation, and a resync sends many
_TRUST_REGISTRY = f'[[registry]]\nlocation = "{REGISTRY}"\ninsecure = true\n'
_HEALTH_TAINTS = re.compile(r"node\.kubernetes\.io/")
_MERGE = "application/merge-patch+json"


@contextlib.contextmanager
def running_cluster(binary: Path, master_command: Sequence[str] = ()) -> Iterator[VmCluster]:
    """Start the masters, the registry and two workers, which install ``binary``.

    The masters run this source tree, unless ``master_command`` names another `orchestr8`.
    """
    image = images.build("trixie", platform.machine())
    with Lab(MASTERS, registry=True) as lab, contextlib.ExitStack() as cleanup:
        network = qemu.Network(lab.segment, lab.directory, _JUMBO_MTU)
        network.run("ip", "address", "add", f"{GATEWAY}/24", "dev", "br0")
        no_redirects = [f"net.ipv4.conf.{link}.send_redirects=0" for link in ("all", "br0")]
        network.run("sysctl", "net.ipv4.ip_forward=1", *no_redirects)
        first, second, spare = (cleanup.enter_context(qemu.created(network, image, number)) for number in (1, 2, 3))
        cluster = cleanup.enter_context(VmCluster(lab, binary, [first, second], spare))
        cluster.programs = {name: list(master_command) for name in MASTERS if master_command}
        for vm in cluster.vms:
            vm.start()
        for name in (*MASTERS, REGISTRY_HOST):
            cluster.route_to_vms(name)
        registry.start(lab)
        cluster.start_masters()
        for vm in cluster.vms:
            vm.connect()
        with ThreadPoolExecutor() as pool:
            list(pool.map(cluster.join_worker, cluster.vms))
        cluster.wait_nodes()
        yield cluster


def count_worker_starts(vm: Vm) -> int:
    """Return how often the worker has started since the VM booted, whether or not it reached a master."""
    return vm.run("journalctl --boot --unit=orchestr8-worker").count("serving cluster DNS")


class VmCluster(Cluster):
    """``vms`` are the current workers. ``spare`` is a third VM, which is off unless a test adds it.

    A VM that joins installs ``binary``.
    """

    def __init__(self, lab: Lab, binary: Path, vms: list[Vm], spare: Vm) -> None:
        super().__init__(lab, MASTERS, [])
        self.vms = vms
        self.spare = spare
        self.binary = binary
        addresses = {host.name: host.ip for host in self.masters} | {vm.name: vm.address for vm in (*vms, spare)}
        self.partitions = Partitions(spare.network, addresses)

    def vm(self, name: str) -> Vm:
        return next(vm for vm in self.vms if vm.name == name)

    def route_to_vms(self, host: str) -> None:
        self.lab[host].run(["ip", "route", "add", "192.0.2.0/24", "via", f"{PREFIX}.1"])

    def join_worker(self, vm: Vm) -> None:
        """Install the binary on a VM, and join it with the command that `orchestr8 token create` prints."""
        vm.run(f"echo {self.lab[REGISTRY_HOST].ip} {REGISTRY.partition(':')[0]} >>/etc/hosts")
        vm.run("cat >/etc/containers/registries.conf.d/lab.conf", _TRUST_REGISTRY)
        vm.copy(self.binary, "/root/orchestr8")
        printed = self.cli("token", "create", f"--address={self.masters[0].ip}:{RPC_PORT}")
        vm.run(f"./{re.findall(r'orchestr8 join .*', printed)[0]} && sync")

    @contextlib.contextmanager
    def third_worker(self) -> Iterator[Vm]:
        """Join the spare VM for the duration of the block. This works once for each cluster."""
        self.spare.power_on()
        self.vms.append(self.spare)
        try:
            self.join_worker(self.spare)
            self.wait_ready(self.spare)
            yield self.spare
        finally:
            self.vms.remove(self.spare)
            self.spare.power_off()
            self.kubectl("delete", "node", self.spare.name, "--ignore-not-found")

    def boot_masters(self, *names: str) -> None:
        """Boot the hosts of masters that lost power, and start the masters."""
        for name in names:
            self.lab[name].boot()
            self.route_to_vms(name)
            self.start_master(name)

    def repair(self) -> None:
        """Undo every fault, and wait until all masters and nodes are available."""
        self.partitions.heal()
        self.boot_masters(*(host.name for host in self.masters if not host.is_on))
        for name in MASTERS:
            process = self.processes.get(f"{name}-master")
            if process is None or process.poll() is not None:
                self.start_master(name)
            else:
                process.send_signal(signal.SIGCONT)
        for vm in self.vms:
            if vm.is_paused:
                vm.resume()
        qemu.power_on(*(vm for vm in self.vms if not vm.is_on))
        self.wait_masters()
        for vm in self.vms:
            self.api.request("PATCH", f"{NODES}/{vm.name}", {"spec": {"unschedulable": None}}, media_type=_MERGE)
        self.wait_nodes()

    def wait_nodes(self) -> None:
        for vm in self.vms:
            self.wait_ready(vm)

    def wait_ready(self, vm: Vm) -> None:
        """Wait until the node has reported that it is ready since the VM last booted, and has lost its taints."""
        boot_id = vm.run("cat /proc/sys/kernel/random/boot_id")

        def is_available(node: Object) -> bool:
            is_tainted = any(_HEALTH_TAINTS.match(taint["key"]) for taint in node["spec"].get("taints", ()))
            return is_ready(node) and node["status"]["nodeInfo"]["bootID"] == boot_id and not is_tainted

        self.wait_for(f"{vm.name} is ready", f"{NODES}/{vm.name}", is_available)

    def wait_not_ready(self, vm: Vm) -> None:
        self.wait_for(f"{vm.name} is not ready", f"{NODES}/{vm.name}", lambda node: not is_ready(node))

    def wait_for_image(self, vm: Vm, image: str) -> None:
        def has_image(node: Object) -> bool:
            return any(image in each["names"] for each in node["status"].get("images", ()))

        self.wait_for(f"{vm.name} has pulled {image}", f"{NODES}/{vm.name}", has_image)

    def wait_for(self, what: str, path: str, holds: Callable[[Object], object]) -> Object:
        """Wait until the object at an API path satisfies ``holds``, and return it."""
        return until(what, lambda: self.api.get(path), holds=holds, seconds=TIMEOUT_SECONDS, step=0.25)

    def apply(self, *objects: Object) -> None:
        manifest = self.lab.directory / "manifest.json"
        manifest.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
        self.kubectl("apply", "--validate=false", "-f", str(manifest))

    def configure_nodes(self, **nodes: Any) -> None:
        """Change ``spec.nodes`` of the ClusterSettings. None restores a field's default."""
        self.kubectl(
            "patch", "clustersettings", "cluster", "--type=merge", "-p", json.dumps({"spec": {"nodes": nodes}})
        )

    def cli(self, *arguments: str, check: bool = True, timeout_seconds: float = TIMEOUT_SECONDS) -> str:
        return super().cli(*arguments, check=check, timeout_seconds=timeout_seconds)

    def diagnostics(self) -> str:
        """Describe the cluster, its volumes, and DRBD and the worker on each VM."""
        volumes = self.kubectl("get", "pv", "-o", "jsonpath={..annotations}", "--request-timeout=10s", check=False)
        parts = [super().diagnostics(), volumes]
        for vm in self.vms:
            if not vm.is_paused:
                kernel = vm.attempt("timeout 20 drbdsetup status --verbose; dmesg | tail -60").stdout
                parts.append(f"--- {vm.name}\n{vm.diagnostics()}\n{kernel}")
        return "\n".join(parts)
