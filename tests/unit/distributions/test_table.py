"""Tests of identifying a distribution, and of the remedies that each one gets."""

from __future__ import annotations

import subprocess

import pytest
from msgspec.structs import replace

from orchestr8.distributions.table import KNOWN, distribution_named
from orchestr8.doctor.drbd import with_drbd_required
from orchestr8.doctor.host_checks import evaluate_host
from orchestr8.doctor.model import CgroupFacts, problems_of
from orchestr8.problems import WARNING
from tests import ROOT
from tests.support.doctor.hosts import worker
from tests.support.doctor.systems import system

NO_MEMORY = worker(cgroups=CgroupFacts(version=2, controllers=("cpuset", "cpu", "io", "pids")))


@pytest.mark.parametrize(
    ("name", "distribution", "is_too_old"),
    [
        ("Debian GNU/Linux 11", "Debian", True),
        ("Debian GNU/Linux 12", "Debian", False),
        ("Debian GNU/Linux forky", "Debian", False),
        ("Raspbian", "Raspberry Pi OS", False),
        ("LMDE 5", "Debian", True),
        ("LMDE 6", "Debian", False),
        ("Ubuntu 22", "Ubuntu", True),
        ("Ubuntu 23", "Ubuntu", True),
        ("Ubuntu 24", "Ubuntu", False),
        ("Ubuntu 26", "Ubuntu", False),
        ("Linux Mint 21", "Ubuntu", True),
        ("Linux Mint 22", "Ubuntu", False),
        ("Fedora", "Fedora", False),
        ("Nobara", "Fedora", False),
        ("AlmaLinux 8", "Enterprise Linux", True),
        ("Rocky Linux 9", "Enterprise Linux", False),
        ("Rocky Linux 10", "Enterprise Linux", False),
        ("Oracle", "Enterprise Linux", False),
        ("Alpine", "Linux", False),
    ],
)
def test_release_is_identified_here_and_by_a_master(name, distribution, is_too_old):
    found = system(name)
    assert (found.distribution.name, found.is_too_old) == (distribution, is_too_old)
    assert distribution_named(found.description) is found.distribution


@pytest.mark.parametrize(
    ("name", "host", "remedy"),
    [
        ("Fedora", worker(missing_tools=("conntrack",)), "dnf install conntrack-tools"),
        ("Rocky Linux 9", worker(missing_tools=("ip",)), "dnf install iproute"),
        ("Rocky Linux 9", worker(haproxy_version=(2, 4, 22)), "dnf upgrade haproxy"),
        ("Fedora", worker(missing_tools=("mkfs.btrfs",)), "dnf install btrfs-progs"),
        ("Fedora", NO_MEMORY, "grubby --update-kernel=ALL --args='cgroup_enable=memory' && reboot"),
        ("Alpine", worker(missing_tools=("nft",)), "PACKAGE-MANAGER install nftables"),
        ("Alpine", worker(haproxy_version=None), "PACKAGE-MANAGER install haproxy"),
        ("Ubuntu 24", replace(worker(), kernel="5.4.0"), "apt install linux-generic && reboot"),
        (
            "Rocky Linux 9",
            worker(podman_version=None),
            "dnf install podman crun conmon netavark nftables iproute conntrack-tools wireguard-tools ca-certificates "
            "e2fsprogs haproxy gzip tar",
        ),
    ],
)
def test_remedy_is_a_command_of_the_distribution(name, host, remedy):
    (problem,) = problems_of(evaluate_host(replace(host, system=system(name))))
    assert problem.remedy.partition("  #")[0] == remedy
    subprocess.run(["sh", "-n", "-c", problem.remedy], check=True)


@pytest.mark.parametrize(
    ("name", "host", "advice"),
    [
        ("Rocky Linux 9", worker(missing_tools=("mkfs.btrfs",)), "`fsType: ext4`"),
        ("Rocky Linux 9", replace(worker(), synchronised=False), "dnf install chrony"),
        ("Ubuntu 22", worker(), "upgrade the host to Ubuntu 24.04 or later"),
        ("Ubuntu 24", worker(has_drbd_tools=True), "apt install linux-modules-extra-$(uname -r)"),
    ],
)
def test_warning_has_the_advice_of_the_distribution(name, host, advice):
    (problem,) = problems_of(evaluate_host(replace(host, system=system(name))))
    assert advice in problem.remedy and problem.severity == WARNING


@pytest.mark.parametrize(
    ("name", "remedy"),
    [("Nobara", "dnf install drbd-utils && modprobe"), ("Rocky Linux 9", "keep replicated volumes on other nodes")],
)
def test_master_gives_the_drbd_remedy_of_the_nodes_distribution(name, remedy):
    (problem,) = problems_of(with_drbd_required("h1", evaluate_host(replace(worker(), system=system(name)))))
    assert problem.remedy.startswith(remedy)


@pytest.mark.parametrize("ending", [b"", b"\n", b"\r\n", b"\n\n"])
def test_memory_cgroup_remedy_extends_the_line_that_a_raspberry_pi_boots_with(tmp_path, ending):
    (file := tmp_path / "cmdline.txt").write_bytes(b"console=tty1 rootwait" + ending)
    pi = system("Debian GNU/Linux 12", is_raspberry_pi_os=True, firmware_command_line=str(file))
    (problem,) = problems_of(evaluate_host(replace(NO_MEMORY, system=pi)))
    edit, last_step = problem.remedy.split(" && ")
    subprocess.run(["sh", "-c", edit], check=True)
    assert file.read_bytes().rstrip(b"\n") == b"console=tty1 rootwait cgroup_enable=memory"
    assert (pi.distribution.name, last_step) == ("Raspberry Pi OS", "reboot")


def test_launcher_finds_the_authorities_of_every_distribution():
    words = (ROOT / "bundle/launcher.sh").read_text().split()
    assert {each.authorities for each in KNOWN} <= set(words)


def test_no_other_module_has_a_command_of_a_package_manager():
    command = ["grep", "-rlE", r"(apt|apt-get|dnf) (install|remove|upgrade) [^o]|update-grub", "--include=*.py"]
    found = subprocess.run([*command, "orchestr8"], cwd=ROOT, capture_output=True, text=True, check=True).stdout
    # The starter's command runs in an image, which is Debian whatever the host has.
    assert sorted(found.split()) == [
        "orchestr8/applications/starter/instructions.py",
        "orchestr8/distributions/table.py",
    ]
