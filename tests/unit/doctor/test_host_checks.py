"""Tests that each host fault fails exactly one check, with the right severity and a fix that is valid shell."""

from __future__ import annotations

import subprocess

import pytest
from msgspec.structs import replace

from orchestr8.cli.hosts.local import preflight
from orchestr8.cli.output.failures import Failure
from orchestr8.config import MasterSection
from orchestr8.doctor import facts
from orchestr8.doctor.host import check_host
from orchestr8.doctor.host_checks import evaluate_host
from orchestr8.doctor.model import CgroupFacts, PodmanApi, problems_of
from orchestr8.problems import FAILURE, WARNING
from tests.support.doctor.hosts import DISK, GIB, HOST, WORKER, master, worker

OLD_CGROUPS = CgroupFacts(version=1, controllers=("cpu", "cpuacct", "devices", "freezer", "memory", "pids"))
SILENT = PodmanApi(socket="/run/podman/podman.sock", of_systemd=True, error="Connection refused")


@pytest.mark.parametrize(
    ("host", "check", "severity", "remedy"),
    [
        (replace(HOST, kernel="5.10.0-30-amd64"), "kernel", WARNING, "apt install linux-image"),
        (replace(HOST, synchronised=False), "time service", WARNING, "timedatectl set-ntp true"),
        (replace(HOST, rtc_is_local=True), "time zone", WARNING, "timedatectl set-local-rtc 0"),
        (master(disk=replace(DISK, free_bytes=GIB)), "disk", WARNING, "du -x -d3 -h /var "),
        (master(disk=replace(DISK, free_bytes=0, mount_point="/my disk")), "disk", FAILURE, "du -x -d3 -h '/my disk'"),
        (worker(disks=(DISK, replace(DISK, free_bytes=14 * GIB))), "disk", WARNING, "du "),
        (worker(disks=(replace(DISK, free_inodes=40_000),)), "inodes", WARNING, "du -x -d3 --inodes"),
        (master(disk=replace(DISK, free_inodes=0)), "inodes", FAILURE, "du "),
        (master(sync_seconds=(0.002, 0.9, 0.002)), "fsync p99", WARNING, "iostat"),
        (master(sync_seconds=(0.48, 0.5, 0.49)), "fsync p99", FAILURE, "iostat"),
        (replace(master(sync_seconds=(2.0, 2.0, 2.0)), running=False), "fsync p99", WARNING, "iostat"),
        (master(sync_seconds=(), write_error="Read-only file system"), "fsync p99", FAILURE, "df -h"),
        (worker(cgroups=OLD_CGROUPS), "cgroups", WARNING, "echo 'GRUB_CMDLINE_LINUX="),
        (worker(cgroups=replace(OLD_CGROUPS, beside=("hugetlb",))), "cgroups", FAILURE, "echo "),
        (worker(cgroups=CgroupFacts(version=2, controllers=("cpu", "pids"))), "cgroups", FAILURE, "echo "),
        (worker(apparmor="not loaded"), "AppArmor", WARNING, "orchestr8 install && systemctl restart"),
        (worker(selinux_enforcing=True), "SELinux", WARNING, "ausearch"),
        (worker(podman_version=None, podman_api=SILENT), "podman", FAILURE, "apt install"),
        (worker(podman_version=(3, 4, 4)), "podman", FAILURE, "apt install"),
        (worker(haproxy_version=(2, 4, 22)), "HAProxy", WARNING, "apt install haproxy  # if there is no newer one"),
        (replace(worker(haproxy_version=None), running=False), "HAProxy", WARNING, "apt install haproxy"),
        (worker(podman_api=SILENT), "podman API", FAILURE, "systemctl restart podman.socket"),
        (worker(podman_api=replace(SILENT, of_systemd=False)), "podman API", FAILURE, "podman info"),
        (worker(missing_tools=("nft",)), "tools", FAILURE, "apt install nftables"),
        (worker(missing_tools=("wg",)), "tools", WARNING, "apt install wireguard-tools"),
        (worker(missing_tools=("mkfs.btrfs",)), "tools", WARNING, "apt install btrfs-progs"),
        (worker(nft_error="Protocol not supported"), "nftables", FAILURE, "modprobe nf_tables"),
        (worker(has_drbd_tools=True), "DRBD", WARNING, "modprobe drbd && systemctl restart orchestr8-worker"),
        (worker(drbd_version="8.4.11"), "DRBD", WARNING, "apt install drbd-utils && systemctl restart"),
        (worker(drbd_version="9.2.12", has_drbd_tools=True), "DRBD", WARNING, "apt remove drbd-dkms"),
        (worker(swaps=("/dev/sda2",)), "swap", WARNING, "swapoff -a"),
        (worker(forwards=False), "IP forwarding", FAILURE, "sysctl -w net.ipv4.ip_forward=1"),
        (worker(rp_filters={"all": 1, "o8vx": 0}), "rp_filter", WARNING, "sysctl -w net.ipv4.conf.o8vx.rp_filter=2"),
        (worker(resolv_conf="# nameserver 192.0.2.1\nnameserver\t169.254.1.1\r\n"), "resolv.conf", WARNING, "echo "),
    ],
)
def test_each_fault_fails_exactly_one_check(host, check, severity, remedy):
    (failed,) = [each for each in evaluate_host(host) if each.problems]
    (problem,) = failed.problems
    assert (failed.name, problem.severity, problem.hosts) == (check, severity, ("h1",))
    assert problem.remedy.startswith(remedy)
    subprocess.run(["sh", "-n", "-c", problem.remedy], check=True)


@pytest.mark.parametrize(
    "host",
    [
        HOST,
        replace(HOST, kernel="6.12.1+deb13", synchronised=None),
        replace(master(), kernel="4.19.0"),
        replace(worker(forwards=False, podman_api=None), running=False),
        master(disk=replace(DISK, free_bytes=30 * 1024**2, total_bytes=64 * 1024**2)),
        master(disk=replace(DISK, free_inodes=0, total_inodes=0)),
        master(sync_seconds=(0.002,) * 99 + (0.9,)),
        worker(podman_version=()),
        worker(haproxy_version=None),  # the masters report it if the node needs it
        worker(drbd_version="8.4.11", has_drbd_tools=True),
        worker(apparmor="loaded"),
        replace(worker(apparmor="not loaded", podman_api=None), running=False),
        worker(swaps=("/dev/zram0",)),
        worker(rp_filters={"all": 2, "o8vx": 1}),
        worker(resolv_conf="nameserver 169.254.1.1\nnameserver 192.0.2.53"),
        worker(resolv_conf=""),
    ],
)
def test_harmless_configurations_report_no_problem(host):
    assert problems_of(evaluate_host(host)) == []


def test_disk_check_measures_the_data_directory_and_cleans_up(tmp_path):
    found = check_host("h1", master=MasterSection(data_dir=str(tmp_path / "not" / "yet")))
    assert {each.name: each.value for each in found}["fsync p99"].endswith(" ms")
    assert not [each for each in problems_of(found) if each.severity == FAILURE]
    assert list(tmp_path.iterdir()) == []


def test_preflight_stops_on_a_failure_but_not_on_a_warning(monkeypatch, capsys):
    host = replace(HOST, worker=replace(WORKER, cgroups=OLD_CGROUPS))
    monkeypatch.setattr(facts, "gather", lambda *_, **__: host)
    preflight.run_preflight_checks(["worker"])
    assert "warning: node h1: the host uses cgroup v1" in capsys.readouterr().err
    host = worker(podman_version=None)
    with pytest.raises(Failure) as refused:
        preflight.run_preflight_checks(["worker"])
    assert refused.value.exit_code == 11
    assert "failure: node h1: Podman is not installed. Next, on h1: apt install" in capsys.readouterr().err
