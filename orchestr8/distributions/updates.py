"""Find out whether this host needs a reboot, and whether its distribution's tool installs updates by itself.

Everything here only reads, and works under the restrictions of the worker's unit. `dnf needs-restarting` is a plugin
that may be missing and takes seconds, so its rule is applied directly: a core package is newer than the boot.
"""

from __future__ import annotations

import configparser
import os
import re
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from orchestr8.distributions.table import Distribution
from orchestr8.util.programs import run_program

_CORE_PACKAGES = ("glibc", "systemd", "linux-firmware", "microcode_ctl", "dbus", "dbus-broker", "dbus-daemon")
_APT_TIMER, _APT_FILE = "apt-daily-upgrade.timer", "/etc/apt/apt.conf.d/99zz-orchestr8"
_DNF_FILE = "/etc/dnf/automatic.conf"
_PROGRAM_SECONDS = 5
_PACKAGES_MAX = 8

ReadOutput = Callable[[Sequence[str]], str]


class UpdaterProblem(NamedTuple):
    cause: str
    remedy: str


def read_output(command: Sequence[str]) -> str:
    """Return a program's output, whatever its exit code. Raises OSError."""
    return run_program(command, seconds=_PROGRAM_SECONDS).text


def reboot_reason(distribution: Distribution, kernel: str, root: Path, run: ReadOutput = read_output) -> str:
    """Return why the host, which is running ``kernel``, needs a reboot, or "". Raises OSError."""
    if reason := reboot_reason_from_files(kernel, root):
        return reason
    if distribution.manager == "dnf":
        lines = run(["rpm", "--query", "--queryformat", "%{NAME} %{INSTALLTIME}\\n", *_CORE_PACKAGES])
        times = [(name, float(seconds)) for name, seconds in re.findall(r"(?m)^(\S+) (\d+)$", lines)]
    else:  # Debian's C library does not write /run/reboot-required
        times = [("libc6", path.stat().st_mtime) for path in (root / "var/lib/dpkg/info").glob("libc6:*.list")]
    # No reboot would clear an update that is dated in the future.
    updated = [name for name, seconds in times if _boot_seconds(root) < seconds <= time.time()]
    return _describe_updates(updated) if updated else ""


def reboot_reason_from_files(kernel: str, root: Path) -> str:
    """Check only for a newer kernel and for /run/reboot-required. Raises OSError."""
    installed = [path.name.removeprefix("vmlinuz-") for path in (root / "boot").glob("vmlinuz-*")]
    installed += [path.parent.name for path in (root / "usr/lib/modules").glob("*/vmlinuz")]
    if newer := newer_kernel(kernel, installed):
        return f"kernel {newer} is installed, but {kernel} is running"
    if (root / "run/reboot-required").exists():
        return _describe_updates(_read(root / "run/reboot-required.pkgs").split())
    return ""


def newer_kernel(running: str, installed: Iterable[str]) -> str:
    """Return the newest kernel that is newer than the running one and of its flavour, such as cloud-amd64, or ""."""

    def flavour(version: str) -> list[str]:
        # Debian adds +debN or +bpo, and Fedora .fcN, which change between kernels of the same flavour.
        return re.findall(
            r"[a-z]\w*|(?<=-)\d+[a-z]\w*|(?<=rpi-)\d+", re.sub(r"\+(deb|bpo)[\d.+]*|\.(fc|el)[\d_]+", "", version)
        )

    def order(version: str) -> list[int]:
        # Without the flavour, so that the 1 of +deb13.1 is not compared with the 64 of amd64.
        release = re.sub(r"\.(fc|el)\d.*|(-\d*[a-z]\w*)+$", "", version)
        return [int(each) for each in re.findall(r"\d+", release)]

    newer = (each for each in installed if flavour(each) == flavour(running) and order(each) > order(running))
    return max(newer, key=order, default="")


def updater_problems(distribution: Distribution, root: Path, run: ReadOutput = read_output) -> list[UpdaterProblem]:
    """Return why updates are not installed automatically, or why they would reboot the host. Raises OSError."""
    if distribution.manager == "apt":
        return _apt_problems(distribution, root, run)
    if distribution.manager == "dnf":
        return _dnf_problems(distribution, root)
    remedy = "have your distribution's tool install updates, and create /run/reboot-required instead of rebooting"
    return [UpdaterProblem("automatic updates cannot be checked on this distribution", remedy)]


def _apt_problems(distribution: Distribution, root: Path, run: ReadOutput) -> list[UpdaterProblem]:
    tool, found = distribution.updater, []
    values = dict(re.findall(r'(?m)^(\S+) "(.*)";$', run(["apt-config", "dump"]).lower()))

    def setting(**wanted: str) -> str:
        lines = " ".join(f'{name} "{value}";' for name, value in wanted.items())
        return f"echo '{lines}' >>{_APT_FILE}"

    periodic = [f"APT::Periodic::{each}" for each in ("Update-Package-Lists", "Unattended-Upgrade")]
    off = [name for name in periodic if values.get(name.lower(), "0") in ("0", "")]
    off += ["APT::Periodic::Enable"] if values.get("apt::periodic::enable") == "0" else []
    steps = [] if (root / "usr/bin/unattended-upgrade").exists() else [distribution.install_command(tool)]
    steps += [setting(**dict.fromkeys(off, "1"))] if off else []
    if not _is_enabled(root, _APT_TIMER):
        steps += [f"systemctl unmask {_APT_TIMER}", f"systemctl enable --now {_APT_TIMER}"]
    if steps:
        found.append(_disabled(tool, " && ".join(steps)))
    if values.get("unattended-upgrade::automatic-reboot") in ("true", "yes", "on", "1", "with", "enable"):
        found.append(_reboots(tool, setting(**{"Unattended-Upgrade::Automatic-Reboot": "false"})))
    return found


def _dnf_problems(distribution: Distribution, root: Path) -> list[UpdaterProblem]:
    tool, found, config = distribution.updater, [], configparser.ConfigParser(interpolation=None, strict=False)
    with suppress(configparser.Error):
        config.read_string(_read(root / _DNF_FILE.lstrip("/")))
    applies = config.get("commands", "apply_updates", fallback="").lower() in ("yes", "true", "on", "1")
    is_scheduled = any(_is_enabled(root, f"{each}-automatic.timer") for each in ("dnf", "dnf5"))
    if not (applies and is_scheduled) and not _is_enabled(root, "dnf-automatic-install.timer"):
        command = f"{distribution.install_command(tool)} && systemctl enable --now dnf-automatic.timer"
        found.append(_disabled(tool, f"{command}  # and set apply_updates = yes under [commands] in {_DNF_FILE}"))
    if config.get("commands", "reboot", fallback="never").lower() != "never":
        found.append(_reboots(tool, f"sed -i 's/^reboot *=.*/reboot = never/' {_DNF_FILE}"))
    return found


def _disabled(tool: str, remedy: str) -> UpdaterProblem:
    return UpdaterProblem(f"{tool} is not enabled, so no updates are installed", remedy)


def _reboots(tool: str, remedy: str) -> UpdaterProblem:
    return UpdaterProblem(f"{tool} reboots the host by itself, without a drain", remedy)


def _is_enabled(root: Path, timer: str) -> bool:
    units = root / "etc/systemd/system"
    is_masked = os.path.realpath(units / timer) == os.devnull
    return os.path.lexists(units / "timers.target.wants" / timer) and not is_masked


def _describe_updates(packages: Sequence[str]) -> str:
    names = list(dict.fromkeys(packages))[:_PACKAGES_MAX]
    return f"updates were installed since it booted{': ' if names else ''}{', '.join(names)}"


def _boot_seconds(root: Path) -> float:
    """Return when init started, which in a container is later than the kernel's boot."""
    booted = next(
        line.split()[1] for line in (root / "proc/stat").read_text().splitlines() if line.startswith("btime ")
    )
    ticks = (root / "proc/1/stat").read_text().rpartition(")")[2].split()[19]
    return int(booted) + int(ticks) / os.sysconf("SC_CLK_TCK")


def _read(path: Path) -> str:
    try:
        return path.read_text(errors="replace")
    except FileNotFoundError:
        return ""
