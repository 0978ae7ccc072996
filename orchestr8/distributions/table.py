"""What installation and every remedy need to know about each distribution. Pure.

The rest of the code refers to a package by its name in Debian.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Iterable, Mapping

# The versions in Debian 12 are the oldest that are tested.
OLDEST_PODMAN = (4, 3)
OLDEST_HAPROXY = (2, 6)
OLDEST_GIT = (2, 37)  # an older git ignores http.curloptResolve
OLDEST_KERNEL = (5, 14)

HAPROXY = "/usr/sbin/haproxy"  # on all of them; the proxy's container mounts /usr
_ROLE_PACKAGES = {
    "master": ("ca-certificates", "iproute2", "git"),
    "worker": (
        *("podman", "crun", "conmon", "netavark", "catatonit", "nftables", "iproute2", "iptables", "conntrack"),
        *("wireguard-tools", "ca-certificates", "e2fsprogs", "btrfs-progs", "haproxy"),
    ),
}
# The programs that a worker runs, each with its package.
TOOLS = {
    "nft": "nftables",
    "ip": "iproute2",
    "nsenter": "util-linux",
    "conntrack": "conntrack",
    "wg": "wireguard-tools",
    "mkfs.ext4": "e2fsprogs",
    "mkfs.btrfs": "btrfs-progs",
}
# A Raspberry Pi's firmware reads the kernel's parameters from the first of these that exists. Ubuntu 25.10 added it.
FIRMWARE_COMMAND_LINES = ("/boot/firmware/current/cmdline.txt", "/boot/firmware/cmdline.txt")


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class Distribution:
    """A distribution, together with its derivatives.

    ``products`` matches the PRETTY_NAME of its best-known members. ``oldest`` is the first release whose packages can
    run a worker, and ``older_codenames`` identify earlier ones in derivatives, which have version numbers of their own.
    ``not_installed`` are packages that it lacks or that are of no use on it. ``boot_with`` is a command that adds the
    kernel parameters ``{}``. ``drbd_module`` says how to get that module, and is "" if the kernels do not have it.
    """

    name: str
    products: str = "(?!)"
    manager: str
    oldest: str = ""
    older_codenames: tuple[str, ...] = ()
    renamed: Mapping[str, str] = dataclasses.field(default_factory=dict)
    not_installed: tuple[str, ...] = ()
    also_for_workers: tuple[str, ...] = ()
    time_service: str = "chrony"
    updater: str = "unattended-upgrades"  # the package that installs updates automatically
    authorities: str = "/etc/ssl/certs/ca-certificates.crt"
    sudo_path: str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
    boot_with: str
    upgrade_kernel: str
    drbd_module: str
    drbd_9_package: str = "drbd-dkms"

    def packages_for(self, roles: Iterable[str]) -> list[str]:
        """Return this distribution's names of the packages that the roles need."""
        wanted = {**_ROLE_PACKAGES, "worker": (*_ROLE_PACKAGES["worker"], *self.also_for_workers)}
        return self._own_names(each for role in roles for each in wanted[role] if each not in self.not_installed)

    def install_command(self, *packages: str) -> str:
        options = ["--no-install-recommends"] if self.manager == "apt" and len(packages) > 1 else []
        return " ".join((self.manager, "install", *options, *self._own_names(packages)))

    def worker_install_command(self) -> str:
        return self.install_command(*self.packages_for(["worker"]))

    def upgrade_command(self, package: str) -> str:
        return f"{self.manager} {'install' if self.manager == 'apt' else 'upgrade'} {self._own_names([package])[0]}"

    def _own_names(self, packages: Iterable[str]) -> list[str]:
        return list(dict.fromkeys(self.renamed.get(each, each) for each in packages))


DEBIAN = Distribution(
    name="Debian",
    products="Debian|LMDE",
    manager="apt",
    oldest="12",
    older_codenames=("stretch", "buster", "bullseye"),
    time_service="systemd-timesyncd",
    boot_with="echo 'GRUB_CMDLINE_LINUX=\"$GRUB_CMDLINE_LINUX {}\"' >/etc/default/grub.d/cgroups.cfg && update-grub",
    upgrade_kernel="apt install linux-image-$(dpkg --print-architecture)",
    drbd_module="install Debian's standard kernel",
)
RASPBERRY_PI_OS = dataclasses.replace(
    DEBIAN,
    name="Raspberry Pi OS",
    products="Raspbian|Raspberry Pi OS",
    upgrade_kernel="apt full-upgrade",
    drbd_module="reboot, in case the kernel was upgraded",
)
UBUNTU = dataclasses.replace(
    DEBIAN,
    name="Ubuntu",
    products="Ubuntu|Linux Mint|Pop!_OS",
    oldest="24.04",
    older_codenames=("xenial", "bionic", "focal", "jammy"),
    upgrade_kernel="apt install linux-generic",
    # Since 25.10, there is no such package, and every kernel has the module.
    drbd_module="apt install linux-modules-extra-$(uname -r), and again for each new kernel",
)
FEDORA = Distribution(
    name="Fedora",
    products="Fedora",
    manager="dnf",
    updater="dnf-automatic",
    oldest="40",
    renamed={
        "catatonit": "podman",  # which requires or contains it
        "conntrack": "conntrack-tools",
        "git": "git-core",  # without Perl and the manual
        "iproute2": "iproute",
        "iptables": "iptables-nft",
        "nfs-common": "nfs-utils",
        "openssh-client": "openssh-clients",
    },
    not_installed=("iptables",),  # Enterprise Linux 10 would install another kernel package with it
    also_for_workers=("gzip", "tar"),
    authorities="/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",  # Fedora 44 may lack the older links to it
    boot_with="grubby --update-kernel=ALL --args='{}'",
    upgrade_kernel="dnf upgrade kernel",
    drbd_module="dnf install kernel-modules-$(uname -r)",
    drbd_9_package="'kmod-drbd*'",
)
ENTERPRISE_LINUX = dataclasses.replace(
    FEDORA,
    name="Enterprise Linux",
    products="AlmaLinux|Rocky|Red Hat|CentOS|Oracle|Enterprise Linux",
    oldest="9",
    not_installed=(*FEDORA.not_installed, "btrfs-progs"),
    sudo_path="/sbin:/bin:/usr/sbin:/usr/bin",
    drbd_module="",
)
# Nothing is installed on any other distribution, and the user has to adapt the remedies.
OTHER = Distribution(
    name="Linux",
    manager="PACKAGE-MANAGER",
    boot_with="BOOT-LOADER-TOOL add '{}'",
    upgrade_kernel="PACKAGE-MANAGER upgrade KERNEL",
    drbd_module="install the package with the kernel's optional modules",
)
KNOWN = (DEBIAN, RASPBERRY_PI_OS, UBUNTU, FEDORA, ENTERPRISE_LINUX)
_BY_ID = {
    "debian": DEBIAN,
    "raspbian": RASPBERRY_PI_OS,
    "ubuntu": UBUNTU,
    "fedora": FEDORA,
    **dict.fromkeys(("rhel", "centos", "almalinux", "rocky", "ol"), ENTERPRISE_LINUX),
}


@dataclasses.dataclass(frozen=True, slots=True)
class OperatingSystem:
    """A host's release of a distribution. ``firmware_command_line`` is the file that its firmware boots with, or ""."""

    name: str
    distribution: Distribution
    is_too_old: bool = False
    firmware_command_line: str = ""

    @property
    def description(self) -> str:
        """Return a short name from which ``distribution_named`` finds the distribution."""
        name = re.sub(r" GNU/Linux| \(.*", "", self.name)
        is_clear = distribution_named(name).manager == self.distribution.manager
        return name if is_clear else f"{name} (like {self.distribution.name})"

    def reboot_command(self, parameters: str) -> str:
        """Return the command that adds kernel parameters and reboots."""
        if self.firmware_command_line:  # only the first line counts, and an editor may have ended it with CR
            return f"sed -i '1s/\\s*$/ {parameters}/' {self.firmware_command_line} && reboot"
        remark = "with another boot loader, add these parameters to the kernel command line"
        return f"{self.distribution.boot_with.format(parameters)} && reboot  # {remark}"


def identify(
    release: Mapping[str, str], *, is_raspberry_pi_os: bool = False, firmware_command_line: str = ""
) -> OperatingSystem:
    """Return the system that the fields of os-release(5) describe. The 64-bit Raspberry Pi OS has those of Debian."""
    own_id = release.get("ID", "")
    found = next((_BY_ID[each] for each in (own_id, *release.get("ID_LIKE", "").split()) if each in _BY_ID), OTHER)
    version = release.get("VERSION_ID", "") if own_id in _BY_ID else ""
    if platform := re.fullmatch(r"platform:el(\d+)", release.get("PLATFORM_ID", "")):
        found, version = ENTERPRISE_LINUX, platform[1]
    elif release.get("PLATFORM_ID", "").startswith("platform:f"):  # its derivatives may name rhel first
        found = FEDORA
    elif found is DEBIAN and is_raspberry_pi_os:
        found = RASPBERRY_PI_OS
    codenames = {release.get(f"{each}_CODENAME") for each in ("VERSION", "UBUNTU", "DEBIAN")}
    is_too_old = () < _numbers(version) < _numbers(found.oldest) or not codenames.isdisjoint(found.older_codenames)
    return OperatingSystem(release.get("PRETTY_NAME", "Linux"), found, is_too_old, firmware_command_line)


def distribution_named(name: str) -> Distribution:
    """Return the distribution of another host, from its PRETTY_NAME. A node that reports none counts as Debian."""
    return next((each for each in KNOWN if re.search(each.products, name)), OTHER) if name else DEBIAN


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", version)))
