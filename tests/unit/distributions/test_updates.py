"""Tests of the checks for a required reboot and for automatic updates, on directories that stand in for a host."""

from __future__ import annotations

import os
import subprocess

import pytest

from orchestr8.distributions.table import DEBIAN, FEDORA, OTHER
from orchestr8.distributions.updates import newer_kernel, read_output, reboot_reason, updater_problems

WANTS = "etc/systemd/system/timers.target.wants"


def write(root, path, text=""):
    (root / path).parent.mkdir(parents=True, exist_ok=True)
    (root / path).write_text(text)


@pytest.mark.parametrize(
    ("running", "installed", "is_newer"),
    [
        ("6.1.0-9-amd64", "6.1.0-28-amd64", True),
        ("6.1.0-28-amd64", "6.1.0-9-amd64", False),
        ("6.1.0-28-amd64", "6.1.0-28-amd64", False),
        ("6.1.0-9-cloud-amd64", "6.1.0-28-amd64", False),
        ("6.1.0-28-amd64", "6.12.38+deb13-amd64", True),
        ("6.12.38+deb13-amd64", "6.12.57+deb13+1-amd64", True),
        ("6.12.90+deb13-amd64", "6.12.90+deb13.1-amd64", True),
        ("6.12.90+deb13-cloud-amd64", "6.12.90+deb13.1-cloud-amd64", True),
        ("6.12.90+deb13-arm64", "6.12.90+deb13.1-arm64", True),
        ("6.12.90+deb13-arm64-16k", "6.12.90+deb13.1-arm64-16k", True),
        ("6.12.90+deb13-amd64", "6.12.90+deb13+1-amd64", True),
        ("6.12.4-arch1-1", "6.12.4-arch1-2", True),
        ("6.8.0-45-generic", "6.8.0-101-generic", True),
        ("6.8.0-45-generic", "6.8.0-101-generic-64k", False),
        ("6.6.51+rpt-rpi-v8", "6.6.51+rpt-rpi-2712", False),
        ("6.6.51+rpt-rpi-2712", "6.12.25+rpt-rpi-2712", True),
        ("5.14.0-427.13.1.el9_4.x86_64", "5.14.0-503.11.1.el9_5.x86_64", True),
        ("5.14.0-427.13.1.el9_4.x86_64", "5.14.0-427.el9.x86_64", False),
        ("6.11.4-301.fc41.x86_64", "6.11.4-301.fc41.x86_64+debug", False),
        ("6.11.4-301.fc41.x86_64", "0-rescue-9f2c1d", False),
    ],
)
def test_only_a_newer_kernel_of_the_same_flavour_counts(running, installed, is_newer):
    assert newer_kernel(running, [installed]) == (installed if is_newer else "")
    assert not (is_newer and newer_kernel(installed, [running]))


@pytest.mark.parametrize(
    ("installed", "reason"), [(995, ""), (1020, "updates were installed since it booted: libc6"), (2**33, "")]
)
def test_debian_needs_a_reboot_for_a_c_library_that_is_newer_than_init(tmp_path, installed, reason):
    write(tmp_path, "proc/stat", "cpu 1\nbtime 1000\n")
    write(tmp_path, "proc/1/stat", f"1 (systemd) S {'0 ' * 20}")
    write(tmp_path, path := "var/lib/dpkg/info/libc6:amd64.list")
    os.utime(tmp_path / path, (installed, installed))
    assert reboot_reason(DEBIAN, "6.1.0-9-amd64", tmp_path) == reason


def test_debian_needs_a_reboot_for_its_flag_file_or_a_kernel(tmp_path):
    write(tmp_path, "boot/vmlinuz-6.1.0-9-amd64")
    assert reboot_reason(DEBIAN, "6.1.0-9-amd64", tmp_path) == ""
    write(tmp_path, "run/reboot-required")
    write(tmp_path, "run/reboot-required.pkgs", "dbus\nlibc6\ndbus\n")
    assert reboot_reason(DEBIAN, "6.1.0-9-amd64", tmp_path) == "updates were installed since it booted: dbus, libc6"
    assert reboot_reason(DEBIAN, "6.1.0-8-amd64", tmp_path).startswith("kernel 6.1.0-9-amd64 is installed")


@pytest.mark.parametrize(("installed", "reason"), [(1005, ""), (1020, "updates were installed since it booted: glibc")])
def test_fedora_needs_a_reboot_for_core_packages_that_are_newer_than_init(tmp_path, installed, reason):
    write(tmp_path, "proc/stat", "cpu 1\nbtime 1000\n")
    write(tmp_path, "proc/1/stat", f"1 (systemd) S {'0 ' * 18}{10 * os.sysconf('SC_CLK_TCK')} 0")
    lines = f"glibc {installed}\nsystemd 900\npackage dbus-daemon is not installed\n"
    assert reboot_reason(FEDORA, "6.11.4-301.fc41.x86_64", tmp_path, lambda command: lines) == reason


def test_the_remedies_satisfy_the_real_apt(tmp_path, monkeypatch):
    parts = tmp_path / "etc/apt/apt.conf.d"
    write(parts, "50unattended-upgrades", 'Unattended-Upgrade::Automatic-Reboot "true";')
    write(tmp_path, "apt.conf", f'Dir::Etc::Parts "{parts}"; Dir::Etc::Main "/dev/null";')
    monkeypatch.setenv("APT_CONFIG", str(tmp_path / "apt.conf"))
    disabled, reboots = updater_problems(DEBIAN, tmp_path, read_output)
    assert disabled.remedy.startswith("apt install unattended-upgrades && ")
    assert disabled.remedy.endswith("systemctl enable --now apt-daily-upgrade.timer")
    assert reboots.cause == "unattended-upgrades reboots the host by itself, without a drain"
    write(tmp_path, "usr/bin/unattended-upgrade")
    write(tmp_path, f"{WANTS}/apt-daily-upgrade.timer")
    for each in updater_problems(DEBIAN, tmp_path, read_output):
        assert each.remedy.startswith("echo ") and "&&" not in each.remedy
        subprocess.run(["sh", "-c", each.remedy.replace(">>/etc/", f">>{tmp_path}/etc/")], check=True)
    assert updater_problems(DEBIAN, tmp_path, read_output) == []
    (tmp_path / "etc/systemd/system/apt-daily-upgrade.timer").symlink_to("/dev/null")
    assert updater_problems(DEBIAN, tmp_path, read_output)[0].remedy.startswith("systemctl unmask")


@pytest.mark.parametrize(
    ("timer", "settings", "causes"),
    [
        ("other", "apply_updates = yes", ["is not enabled"]),
        ("dnf-automatic", "apply_updates = no", ["is not enabled"]),
        ("dnf5-automatic", "apply_updates = True\nreboot = never", []),
        ("dnf-automatic-install", "reboot = when-needed", ["reboots the host by itself"]),
    ],
)
def test_dnf_automatic(tmp_path, timer, settings, causes):
    write(tmp_path, f"{WANTS}/{timer}.timer")
    write(tmp_path, "etc/dnf/automatic.conf", f"[commands]\n{settings}\n")
    found = [each.cause.partition(",")[0] for each in updater_problems(FEDORA, tmp_path)]
    assert found == [f"dnf-automatic {each}" for each in causes]


def test_an_unknown_distribution_is_not_reported_as_updated(tmp_path):
    assert "cannot be checked" in updater_problems(OTHER, tmp_path)[0].cause
