"""``python -m tests.vm.replicated.bench``: the speed, memory and failover time of replicated volumes, in one run.

The comparison is DRBD configured by hand on the same VMs, with protocol C, btrfs, loop files and the same WireGuard
link. Both are written from the host with `dd`, in alternating rounds. Emulation limits the speeds and rounds vary
widely, so only the median of the rounds' ratios is meaningful. Memory is the change in the whole VM's available memory,
with idle volumes and empty caches.
"""

from __future__ import annotations

import json
import re
import statistics
import time

from tests.bench.figures import Figure, Series, as_json, table
from tests.cluster import api
from tests.cluster.api import NODES, PODS, is_ready
from tests.cluster.manifests import container, pod
from tests.cluster.volumes.objects import claim, mount, of_claim
from tests.install import dist
from tests.vm.qemu import TIMEOUT_SECONDS, Vm
from tests.vm.replicated import by_hand, drbd
from tests.vm.replicated.cluster import VmCluster, running_cluster
from tests.vm.replicated.volume import VOLUMES, read_volume
from tests.vm.replicated.workload import Workload, checked_workload, purge_volumes

WRITE_ROUNDS = 60  # under emulation, a single round varies by 20 %, which is twice the margin of the target
FAILOVER_ROUNDS = 3
COMMITS, STREAM_MIB = 100, 32
MEMORY_VOLUMES = 4
PEER = "DRBD by hand"
DONE = "the first write is acknowledged"


def time_dd(vm: Vm, directory: str, options: str) -> float:
    """Return the duration that dd reports for overwriting a file, which excludes the start of dd."""
    output = vm.run(f"dd if=/dev/zero of={directory}/bench {options} 2>&1 && sync")
    return float(re.findall(r"copied, ([\d.]+) s", output)[0])


def measure_writes(cluster: VmCluster) -> list[Figure]:
    """Alternate between a replicated volume and DRBD by hand, which change places in every round."""
    with checked_workload(cluster) as workload:
        workload.start(size="256Mi")
        primary, secondary = workload.wait_until_protected()
        addresses = {vm: drbd.read_local_address(vm) for vm in (primary, secondary)}
        device = f"/dev/drbd{drbd.read_device(primary).minor}"
        size_mib = int(primary.run(f"blockdev --getsize64 {device}")) >> 20
        ours = drbd.find_claim_directory(primary)
        with workload.checker.paused(), by_hand.mounted(primary, secondary, addresses, size_mib) as theirs:
            commits: dict[str, list[float]] = {ours: [], theirs: []}
            streams: dict[str, list[float]] = {ours: [], theirs: []}
            for number in range(WRITE_ROUNDS):
                for directory in (ours, theirs) if number % 2 else (theirs, ours):
                    seconds = time_dd(primary, directory, f"bs=1M count={STREAM_MIB} conv=fsync")
                    streams[directory].append(STREAM_MIB / seconds)
                    seconds = time_dd(primary, directory, f"bs=8K count={COMMITS} oflag=dsync conv=notrunc")
                    commits[directory].append(seconds * 1000 / COMMITS)
    return [
        Figure("commit: overwrite 8 KiB and sync", "ms", commits[ours], peer=Series(PEER, commits[theirs])),
        Figure("sequential write and sync", "MiB/s", streams[ours], peer=Series(PEER, streams[theirs])),
        relative_speed("commit speed", commits[theirs], commits[ours]),
        relative_speed("throughput", streams[ours], streams[theirs]),
    ]


def relative_speed(name: str, numerators: list[float], denominators: list[float]) -> Figure:
    """Return each round's ratio, for which more is better."""
    ratios = [above / below for above, below in zip(numerators, denominators, strict=True)]
    return Figure(f"{name} relative to {PEER}", "x", ratios, target=0.9, at_least=True)


def read_used_memory_mb(vm: Vm) -> float:
    """Return the memory of the whole VM, including the kernel's, that dropping the caches does not free."""
    sample = "sync; echo 3 >/proc/sys/vm/drop_caches; awk '/^Mem(Total|Available)/ {print $2}' /proc/meminfo"
    samples = [list(map(int, vm.run(sample).split())) for _ in range(7)]
    return statistics.median(total - available for total, available in samples) * 1024 / 1e6


def measure_memory(cluster: VmCluster) -> list[Figure]:
    """Compare each node before and after the `disk` claims of one running pod are protected."""
    names = [f"memory-{number}" for number in range(MEMORY_VOLUMES)]
    main = container("sleep 99999", volumeMounts=[mount(name, f"/{name}") for name in names])
    user = pod("memory", main, volumes=list(map(of_claim, names)), nodeSelector={"kubernetes.io/hostname": "vm1"})

    def measure_with_pod() -> list[float]:
        cluster.apply(user)
        cluster.wait_for("the pod runs", f"{PODS}/memory", is_ready)
        used = [read_used_memory_mb(vm) for vm in cluster.vms]
        cluster.cli("delete", "pod/memory")
        return used

    def are_protected(listing: dict[str, list[dict[str, object]]]) -> bool:
        return [read_volume(each).state for each in listing["items"]] == ["Protected"] * len(names)

    cluster.apply(*(claim(name, "256Mi", storageClassName="disk") for name in names))
    before = measure_with_pod()
    for name in names:
        cluster.cli("volume", "protect", name, "--yes")
    cluster.wait_for("all volumes are protected", VOLUMES, are_protected)
    after = measure_with_pod()
    cluster.cli("delete", "pvc", *names)
    purge_volumes(cluster)
    return [
        Figure(f"extra memory for each volume on the {role}", "MB", [(new - old) / len(names)], target=20)
        for role, old, new in zip(("primary", "secondary"), before, after, strict=True)
    ]


def read_promotion_time(vm: Vm) -> float:
    """Return when the VM's kernel last promoted a device, as a Unix time of this machine."""
    asked_at = time.time()
    marker = f"clock {asked_at}"
    vm.run(f"echo {marker} >/dev/kmsg")
    marked_at = (asked_at + time.time()) / 2
    log = vm.run("dmesg")
    promoted, marked = (
        float(re.findall(rf"^\[ *([\d.]+)\].*{re.escape(text)}", log, re.MULTILINE)[-1])
        for text in ("role( Secondary -> Primary )", marker)
    )
    return marked_at - (marked - promoted)


def time_failover(cluster: VmCluster, workload: Workload) -> dict[str, float]:
    """Cut the primary's power, and return the seconds until each step of the failover."""
    old, new = workload.wait_until_protected()
    steps = {
        "the node is not ready": lambda: not is_ready(cluster.api.get(f"{NODES}/{old.name}")),
        "the masters have decided": lambda: read_volume(cluster.api.get(workload.volume_path)).primary == new.name,
        "the new pod is scheduled": lambda: any(
            each["spec"].get("nodeName") == new.name for each in cluster.api.items(PODS)
        ),
    }
    times = {}
    cut_at = time.time()
    old.power_off()
    for step, has_happened in steps.items():
        api.until(step, has_happened, holds=bool, seconds=TIMEOUT_SECONDS, step=0.1)
        times[step] = time.time()
    instance = workload.checker.wait_for_writes(new.name)
    times["the copy is promoted"] = read_promotion_time(new)
    times["the container runs"] = workload.checker.connected_at[instance]
    times[DONE] = workload.checker.first_write_at[instance]
    old.power_on()
    return {step: moment - cut_at for step, moment in times.items()}


def measure_failover(cluster: VmCluster) -> list[Figure]:
    with checked_workload(cluster) as workload:
        workload.start()
        rounds = [time_failover(cluster, workload) for _ in range(FAILOVER_ROUNDS)]
        workload.verify_both_copies()
    return [
        Figure(f"from the power cut until {step}", "s", [each[step] for each in rounds], 20 if step == DONE else None)
        for step in rounds[0]
    ]


def main() -> None:
    with running_cluster(dist.built()) as cluster:
        figures = [*measure_memory(cluster), *measure_writes(cluster), *measure_failover(cluster)]
    print(json.dumps([as_json(figure) for figure in figures]))
    print(table(figures))


if __name__ == "__main__":
    main()
