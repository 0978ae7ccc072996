"""Evaluate a host's facts, and return each check's result with the command that fixes it. Pure.

A failure prevents a role from working at all, and stops an install. Before a host's roles are started, anything that
the worker fixes on startup or that temporary load can cause is never a failure.
"""

from __future__ import annotations

import datetime as dt
import math
import re
import shlex
from collections.abc import Iterator, Sequence

from orchestr8.distributions.table import OLDEST_KERNEL, OLDEST_PODMAN, TOOLS, Distribution, OperatingSystem
from orchestr8.doctor.drbd import check_drbd
from orchestr8.doctor.model import (
    APPARMOR_PROFILE,
    AppArmorState,
    CgroupFacts,
    CheckedHost,
    CheckResult,
    DiskFacts,
    MasterFacts,
    WorkerFacts,
)
from orchestr8.doctor.system import check_haproxy, check_system, dotted
from orchestr8.doctor.volume_space import check_volume_space
from orchestr8.limits import MIB
from orchestr8.problems import FAILURE, WARNING, Problem, Severity

_SET_NTP = "timedatectl set-ntp true  # without a time service: "
SET_CLOCK = f"{_SET_NTP}install chrony"  # for hosts of any distribution
SLOW_SYNC_SECONDS = 0.1

_TOO_SLOW_SYNC_SECONDS = 0.25  # if even the fastest fsync takes this long, the disk is not just busy
_CONTROLLERS = {2: ("cpu", "memory", "pids"), 1: ("cpu", "cpuacct", "devices", "freezer", "memory", "pids")}
_VERSION_2 = "systemd.unified_cgroup_hierarchy=1"
_EFFECT_IF_MISSING = {
    "conntrack": "UDP traffic keeps going to pods that have left their Service",
    "wg": "traffic between nodes cannot be encrypted",
    "mkfs.ext4": "the node cannot hold volumes of the class disk",
    "mkfs.btrfs": "the node cannot hold volumes with snapshots",
}
_WITHOUT_BTRFS = (
    "use a StorageClass with the parameter `fsType: ext4` instead of the class disk, or install btrfs-progs if the "
    "kernel has btrfs, as in AlmaLinux 10.1"
)
_CLUSTER_DNS = "169.254.1.1"
_TUNNELS = ("o8vx", "o8wg")
_STRICT = 1
# Recommended free space as (share of the disk, cap in bytes). A worker's value is its eviction threshold.
_RECOMMENDED_FREE = {"master": (0.10, 2048 * MIB), "node": (0.15, 15 * 1024 * MIB)}
_FULL = (0.02, 64 * MIB)
_INODES_SHARE, _INODES_MIN = 0.05, 100


def evaluate_host(host: CheckedHost) -> list[CheckResult]:
    """Return every check that applies to the host's roles."""
    checks = [_kernel(host), _clock(host), _time_zone(host)]
    disks = [("master", host.master.disk)] if host.master is not None else []
    disks += [("node", each) for each in host.worker.disks] if host.worker is not None else []
    checks += [_disk_space(host.name, disks), _inodes(host.name, disks)] if disks else []
    if host.master is not None:
        checks.append(_fsync(host, host.master))
    if host.worker is not None:
        checks += _worker_checks(host, host.worker)
    return checks


def _problem(kind: str, name: str, reason: str, cause: str, remedy: str, severity: Severity = WARNING) -> Problem:
    return Problem(
        reason=reason,
        cause=cause,
        hurts=f"{kind} {name}",
        remedy=remedy,
        severity=severity,
        hosts=(name,),
        lasting=True,
    )


def _result(name: str, value: str, *problems: Problem | None) -> CheckResult:
    return CheckResult(name, value, tuple(each for each in problems if each is not None))


# -- every host ------------------------------------------------------------------------------------------------------


def _kernel(host: CheckedHost) -> CheckResult:
    version = tuple(map(int, re.findall(r"\d+", host.kernel)[:2]))
    if host.worker is None or version >= OLDEST_KERNEL:
        return _result("kernel", dotted(version))
    cause = f"Linux {host.kernel} is older than {dotted(OLDEST_KERNEL)}, the oldest supported version"
    remedy = f"{host.system.distribution.upgrade_kernel} && reboot"
    return _result("kernel", dotted(version), _problem("node", host.name, "OldKernel", cause, remedy))


def _clock(host: CheckedHost) -> CheckResult:
    if host.synchronised is not False:
        return _result("time service", "synchronised" if host.synchronised else "unknown")
    cause = "the clock is not synchronised; certificates, tokens and schedules depend on it"
    remedy = _SET_NTP + host.system.distribution.install_command(host.system.distribution.time_service)
    return _result("time service", "none", _problem("host", host.name, "ClockNotSynchronised", cause, remedy))


def _time_zone(host: CheckedHost) -> CheckResult:
    if not host.rtc_is_local:
        return _result("time zone", host.time_zone)
    cause = "the hardware clock uses local time, so the host may boot an hour off after a daylight saving change"
    problem = _problem("host", host.name, "LocalHardwareClock", cause, "timedatectl set-local-rtc 0")
    return _result("time zone", host.time_zone, problem)


def daemon_check(role: str, name: str, is_running: bool) -> CheckResult:
    """Check whether a ``master`` or ``node`` that is installed on this host is running."""
    program = "master" if role == "master" else "worker"
    if is_running:
        return _result(program, "running")
    cause = f"master {name} is not running" if role == "master" else "the worker is not running"
    remedy = f"systemctl start orchestr8-{program}  # if it exits again: journalctl -u orchestr8-{program} -n 30"
    return _result(program, "stopped", _problem(role, name, "NotRunning", cause, remedy, FAILURE))


def certificate_check(role: str, name: str, begins: dt.datetime, ends: dt.datetime, now: dt.datetime) -> CheckResult:
    """Check the clock against the host's certificate. A host with a very wrong clock cannot be checked remotely."""
    if now < begins:
        cause = (
            f"the clock shows {now:%Y-%m-%d %H:%M} UTC, which is before the host's certificate was issued, so "
            "the host trusts no other host"
        )
        return _result("certificate", "not yet valid", _problem(role, name, "ClockSkew", cause, SET_CLOCK, FAILURE))
    if now > ends:
        cause = f"the certificate expired on {ends:%Y-%m-%d}, according to the host's clock, which shows {now:%Y-%m-%d}"
        unit = "orchestr8-master" if role == "master" else "orchestr8-worker"
        remedy = f"systemctl restart {shlex.quote(unit)}  # renews it; if the clock is wrong: timedatectl set-ntp true"
        return _result("certificate", "expired", _problem(role, name, "CertificateEnded", cause, remedy, FAILURE))
    return _result("certificate", f"until {ends:%Y-%m-%d}")


def recommended_free_bytes(role: str, total_bytes: int) -> int:
    """Return the recommended free disk space for a ``master`` or ``node``."""
    share, cap_bytes = _RECOMMENDED_FREE[role]
    return min(int(share * total_bytes), cap_bytes)


def _disk_space(name: str, disks: Sequence[tuple[str, DiskFacts]]) -> CheckResult:
    problems = []
    for role, disk in disks:
        wanted, least = recommended_free_bytes(role, disk.total_bytes), min(int(_FULL[0] * disk.total_bytes), _FULL[1])
        if disk.free_bytes < wanted:
            cause = f"the disk of {disk.directory} has only {_size(disk.free_bytes)} free ({_size(wanted)} recommended)"
            severity: Severity = FAILURE if disk.free_bytes < least else WARNING
            problems.append(_problem(role, name, "LowOnSpace", cause, _disk_usage_command(disk, "-h"), severity))
    return _result("disk", f"{_size(min(disk.free_bytes for _, disk in disks))} free", *problems)


def _inodes(name: str, disks: Sequence[tuple[str, DiskFacts]]) -> CheckResult:
    counted = [(role, disk) for role, disk in disks if disk.total_inodes]
    problems = [
        _problem(
            role,
            name,
            "LowOnInodes",
            f"the disk of {disk.directory} has only {disk.free_inodes} free inodes",
            _disk_usage_command(disk, "--inodes"),
            FAILURE if disk.free_inodes < _INODES_MIN else WARNING,
        )
        for role, disk in counted
        if disk.free_inodes < _INODES_SHARE * disk.total_inodes
    ]
    least = min((disk.free_inodes / disk.total_inodes for _, disk in counted), default=None)
    return _result("inodes", "no limit" if least is None else f"{least:.0%} free", *problems)


def _disk_usage_command(disk: DiskFacts, unit: str) -> str:
    return f"du -x -d3 {unit} {shlex.quote(disk.mount_point)} | sort -h | tail  # then delete unneeded files"


# -- a master --------------------------------------------------------------------------------------------------------


def _fsync(host: CheckedHost, master: MasterFacts) -> CheckResult:
    if master.write_error:
        cause = f"cannot write to {master.disk.directory}: {master.write_error}"
        remedy = f"df -h {shlex.quote(master.disk.directory)}; dmesg | tail  # free up space, or repair the file system"
        return _result("fsync p99", "fails", _problem("master", host.name, "DiskNotWritable", cause, remedy, FAILURE))
    durations = sorted(master.sync_seconds)
    p99 = durations[math.ceil(0.99 * len(durations)) - 1]
    return _result(
        "fsync p99", f"{p99 * 1000:.1f} ms", slow_disk(host.name, p99, durations[0] if host.running else 0.0)
    )


def slow_disk(name: str, p99_seconds: float, fastest_seconds: float = 0.0) -> Problem | None:
    """Return a problem if a master's fsync latency is too high."""
    if p99_seconds <= SLOW_SYNC_SECONDS:
        return None
    severity: Severity = FAILURE if fastest_seconds > _TOO_SLOW_SYNC_SECONDS else WARNING
    cause = f"the disk is slow: the 99th percentile of fsync is {p99_seconds:.2f} s, which delays writes"
    remedy = "iostat -x 1 5  # stop other processes that write to the disk, or move master.data_dir to a faster one"
    return Problem(
        reason="SlowDisk", cause=cause, hurts=f"master {name}", remedy=remedy, severity=severity, hosts=(name,)
    )


# -- a worker --------------------------------------------------------------------------------------------------------


def _worker_checks(host: CheckedHost, worker: WorkerFacts) -> Iterator[CheckResult]:
    name, system, version = host.name, host.system, worker.podman_version
    yield check_system(name, system)
    yield _result("cgroups", f"version {worker.cgroups.version}", cgroup_problem(name, system, worker.cgroups))
    yield _result("podman", "none" if version is None else dotted(version), podman_problem(name, system, version))
    if (api := worker.podman_api) is not None and version is not None:
        silent = (
            podman_unresponsive(name, f"{api.socket}: {api.error}", of_systemd=api.of_systemd) if api.error else None
        )
        yield _result("podman API", "no response" if silent else "responding", silent)
    yield check_haproxy(name, system, worker.haproxy_version, running=host.running)
    yield _tools(name, system.distribution, worker.missing_tools)
    if "nft" not in worker.missing_tools:
        yield _nft(name, worker)
    yield _apparmor(host, worker.apparmor)
    if worker.selinux_enforcing:
        yield _selinux(name)
    yield _swap(name, worker.swaps)
    if worker.forwards:
        yield _result("IP forwarding", "on")
    elif host.running:
        yield _result("IP forwarding", "off", no_forwarding(name))
    else:
        yield _result("IP forwarding", "off until the worker starts")
    yield _rp_filter(name, worker)
    # Pods are routed, never bridged, so either state works. It is shown because Kubernetes requires it.
    yield _result("br_netfilter", "on" if worker.filters_bridges else "off, not needed")
    yield _resolv_conf(name, worker.resolv_conf)
    if worker.volume_store is not None:
        yield check_volume_space(name, worker.volume_store)
    if (drbd := check_drbd(name, system.distribution, worker)) is not None:
        yield drbd


def cgroup_problem(name: str, system: OperatingSystem, cgroups: CgroupFacts) -> Problem | None:
    """Return the host's cgroup problem, if any. A hybrid host has neither version in full."""
    if missing := [each for each in _CONTROLLERS[cgroups.version] if each not in cgroups.controllers]:
        cause = f"no cgroup controller for {' and '.join(missing)}, so pod limits cannot be enforced"
        parameters = "cgroup_enable=memory" + (f" {_VERSION_2}" if cgroups.version == 1 else "")
        return _problem("node", name, "NoCgroup", cause, system.reboot_command(parameters), FAILURE)
    if cgroups.beside:
        cause = (
            f"the host uses cgroup v1 but has {' and '.join(cgroups.beside)} in cgroup v2, and crun cannot start "
            "containers in this hybrid mode"
        )
        return _problem("node", name, "MixedCgroups", cause, system.reboot_command(_VERSION_2), FAILURE)
    if cgroups.version == 1:
        cause = "the host uses cgroup v1: pods run, but Podman and systemd are dropping support for it"
        return _problem("node", name, "CgroupVersion1", cause, system.reboot_command(_VERSION_2))
    return None


def podman_problem(name: str, system: OperatingSystem, version: tuple[int, ...] | None) -> Problem | None:
    distribution = system.distribution
    if version is None:
        remedy = distribution.worker_install_command()
        return _problem("node", name, "NoPodman", "Podman is not installed", remedy, FAILURE)
    if version and version < OLDEST_PODMAN:
        cause = f"Podman {dotted(version)} is too old: {dotted(OLDEST_PODMAN)} or newer is required"
        remedy = f"{distribution.upgrade_command('podman')}  # if there is no newer one, upgrade the distribution"
        return _problem("node", name, "OldPodman", cause, remedy, FAILURE)
    return None


def podman_unresponsive(name: str, why: str = "", *, of_systemd: bool) -> Problem:
    remedy = (
        "systemctl restart podman.socket podman.service"
        if of_systemd
        else "podman info  # shows why it does not start; the worker retries automatically"
    )
    cause = f"node {name} is not ready for pods: Podman's service is not responding" + (f" ({why})" if why else "")
    return _problem("node", name, "RuntimeNotReady", cause, remedy, FAILURE)


def _tools(name: str, distribution: Distribution, missing: Sequence[str]) -> CheckResult:
    problems = (
        _problem(
            "node",
            name,
            "MissingTool",
            f"{tool} is not installed, so {_EFFECT_IF_MISSING.get(tool, 'pods get no network')}",
            _WITHOUT_BTRFS if TOOLS[tool] in distribution.not_installed else distribution.install_command(TOOLS[tool]),
            WARNING if tool in _EFFECT_IF_MISSING else FAILURE,
        )
        for tool in missing
    )
    return _result("tools", f"no {', '.join(missing)}" if missing else "all", *problems)


def _nft(name: str, worker: WorkerFacts) -> CheckResult:
    if not worker.nft_error:
        return _result("nftables", worker.nft_version)
    cause = f"the kernel rejects nftables rules, so Services do not work ({worker.nft_error})"
    remedy = "modprobe nf_tables  # or reboot, if the kernel was upgraded"
    return _result("nftables", "fails", _problem("node", name, "NoNftables", cause, remedy, FAILURE))


def _apparmor(host: CheckedHost, state: AppArmorState) -> CheckResult:
    if state != "not loaded" or not host.running:
        return _result("AppArmor", "off" if state == "off" else "on")
    cause = (
        f"the AppArmor profile {APPARMOR_PROFILE} is not loaded, so the processes of a container with"
        " allowPrivilegeEscalation: false may be unable to signal each other"
    )
    remedy = "orchestr8 install && systemctl restart orchestr8-worker  # the worker logs why loading fails"
    return _result("AppArmor", "no profile", _problem("node", host.name, "NoAppArmorProfile", cause, remedy))


def _selinux(name: str) -> CheckResult:
    cause = (
        "SELinux is enforcing. Fedora's policy is expected to work but is not tested, and Debian's keeps pods from "
        "starting. The volumes that orchestr8 creates are labelled for containers; hostPath and local volumes are "
        "not, and seLinuxOptions is ignored"
    )
    remedy = "ausearch -m avc -ts recent  # lists denials; label a hostPath with: chcon -R -t container_file_t PATH"
    return _result("SELinux", "enforcing", _problem("node", name, "SELinuxUntested", cause, remedy))


def _swap(name: str, swaps: Sequence[str]) -> CheckResult:
    on_disk = [each for each in swaps if not each.startswith("/dev/zram")]
    if not on_disk:
        return _result("swap", "in memory" if swaps else "off")
    cause = (
        f"swap is enabled on {', '.join(on_disk)}: pod Secrets may be written to disk, and the node slows down "
        "before it evicts pods"
    )
    return _result("swap", "on", _problem("node", name, "SwapOn", cause, "swapoff -a  # and remove it from /etc/fstab"))


def no_forwarding(name: str) -> Problem:
    remedy = "sysctl -w net.ipv4.ip_forward=1  # and remove any setting in /etc/sysctl.d that disables it"
    return _problem(
        "node", name, "NoForwarding", "IP forwarding is disabled, so pods have no network access", remedy, FAILURE
    )


def _rp_filter(name: str, worker: WorkerFacts) -> CheckResult:
    """Check only the tunnels, since any mode works elsewhere. The kernel uses the larger of ``all`` and the link's."""
    everywhere = worker.rp_filters.get("all", 0)
    tunnels = {link: max(everywhere, mode) for link, mode in worker.rp_filters.items() if link.startswith(_TUNNELS)}
    strict = sorted(link for link, mode in tunnels.items() if mode == _STRICT)
    if not strict:
        return _result("rp_filter", "ok")
    cause = f"rp_filter is strict on {' and '.join(strict)}, so packets are lost while keys or the overlay change"
    remedy = "sysctl -w " + " ".join(f"net.ipv4.conf.{link}.rp_filter=2" for link in strict)
    return _result("rp_filter", "strict", _problem("node", name, "StrictReversePath", cause, remedy))


def _resolv_conf(name: str, text: str) -> CheckResult:
    servers = re.findall(r"(?m)^\s*nameserver\s+(\S+)", text)
    if set(servers) != {_CLUSTER_DNS}:
        return _result("resolv.conf", "no loop" if servers else "no server")
    cause = (
        f"resolv.conf lists only the cluster DNS ({_CLUSTER_DNS}), which then has no upstream server for other names"
    )
    remedy = "echo nameserver ADDRESS >>/etc/resolv.conf  # use your network's DNS server"
    return _result("resolv.conf", "loop", _problem("node", name, "ResolverLoop", cause, remedy))


def _size(size_bytes: int) -> str:
    return f"{size_bytes / (1024 * MIB):.1f} GiB" if size_bytes >= 1024 * MIB else f"{size_bytes // MIB} MiB"
