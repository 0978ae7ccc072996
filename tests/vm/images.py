"""Disk images of Debian with their own kernel, similar to Debian's cloud images.

`make vm-images` builds them. They are cached in .tmp/roots and never modified: each VM writes to an overlay.
"""

from __future__ import annotations

import contextlib
import os
import platform
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from bundle.build_support import run
from bundle.downloads import DEBIAN_ARCHITECTURES, debian_sources
from orchestr8.distributions.table import DEBIAN
from orchestr8.util.trees import remove_tree
from tests.install import debian
from tests.vm.variants import NUMBERS, Variant

_SYSTEM = (
    *("systemd-sysv", "udev", "dbus", "libpam-systemd", "systemd-resolved", "apparmor", "openssh-server", "sudo"),
    *("kmod", "procps", "e2fsprogs", "mount", "curl", "ca-certificates"),
)
# The manual asks the user to install these for NFS volumes, logical volumes and replicated volumes.
_OPTIONAL = ("nfs-common", "nfs-kernel-server", "lvm2", "drbd-utils")
_MASKED = (
    *("apt-daily.timer", "apt-daily-upgrade.timer", "dpkg-db-backup.timer", "e2scrub_all.timer", "fstrim.timer"),
    *("e2scrub_reap.service", "ldconfig.service", "getty.target", "systemd-hwdb-update.service"),
    "systemd-journal-catalog-update.service",
)
_SPARE_PACKAGE = "conntrack"
_SPARE = f"{_SPARE_PACKAGE} libnetfilter-conntrack3"
# The VMs reach no public server, and indexing these certificates takes ten minutes for a foreign architecture.
_NO_CERTIFICATES = "--dpkgopt=path-exclude=/usr/share/ca-certificates/mozilla/*"
# The first boot compiles every AppArmor profile, which takes minutes under emulation. Only those that affect
# containers are kept. apt can install one package, from a local directory, so that the installer has work to do.
_FINISH = f"""\
set -e; mkdir -p "$1/srv/packages"; cd "$1/srv/packages"
APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get -o APT::Sandbox::User=root download -qq {_SPARE}
for file in *.deb; do dpkg-deb --field $file; echo "Filename: ./$file"; echo "Size: $(stat -c %s $file)"
  echo "SHA256: $(sha256sum $file | cut -c1-64)"; echo; done > Packages
find "$1/etc/apparmor.d" -maxdepth 1 -type f ! -name crun ! -name runc ! -name podman ! -name "*userns" -delete
chroot "$1" sh -ec 'systemctl -q enable systemd-networkd systemd-resolved
  systemctl -q disable haproxy nfs-server rpcbind rpcbind.socket nfs-client.target
  systemctl -q mask {" ".join(_MASKED)}'
"""
_FILES = {
    "etc/apt/sources.list": "deb [trusted=yes] file:/srv/packages ./\n",
    "etc/fstab": "/dev/nvme0n1 / ext4 rw,errors=remount-ro 0 0\n",
    "etc/hosts": "127.0.0.1 localhost\n",
    "etc/machine-id": "",
    # The last byte of the MAC address selects the IP address. The gateway has no uplink.
    **{
        f"etc/systemd/network/10-vm{number}.network": (
            f"[Match]\nMACAddress=52:54:00:00:00:0{number}\n"
            f"[Network]\nAddress=192.0.2.1{number}/24\nGateway=192.0.2.1\nIPv6AcceptRA=no\nLinkLocalAddressing=no\n"
        )
        for number in NUMBERS
    },
}


@dataclass(frozen=True)
class Image:
    """A built image. Its directory holds ``disk``, ``kernel``, and root's ssh ``key``."""

    directory: Path
    architecture: str
    kernel_options: str = ""


def build(release: str, architecture: str, variant: Variant | None = None) -> Image:
    """Return the image, and build it first unless it is cached."""
    kernel = f"linux-image-cloud-{DEBIAN_ARCHITECTURES[architecture]}"
    additions = () if variant is None else variant.packages
    packages = sorted(
        {*_SYSTEM, *DEBIAN.packages_for(["master", "worker"]), *_OPTIONAL, *additions, kernel} - {_SPARE_PACKAGE}
    )
    sources = debian_sources(release)
    recipe = [*packages, *sources, _FINISH, repr(_FILES)]
    recipe += [] if variant is None else [repr(variant.files), variant.script]

    def create(directory: Path) -> None:
        directory.mkdir()
        root = directory / "root"
        options = ["--quiet", "--variant=minbase", "--keyring=/usr/share/keyrings", "--skip=check/qemu"]
        options += [f"--architectures={DEBIAN_ARCHITECTURES[architecture]}", f"--include={','.join(packages)}"]
        options += [] if architecture == platform.machine() else [_NO_CERTIFICATES]
        # mmdebstrap ignores this machine's apt settings, and a mirror that is a snapshot needs this one.
        options += [f"--aptopt={line}" for line in run("apt-config", "dump", "Acquire::Check-Valid-Until").splitlines()]
        with _foreign_programs(architecture):
            # The cloud kernel has NVMe and ext4 built in, so it needs no initramfs.
            command = ["mmdebstrap", *options, f"--customize-hook={_FINISH}", release, root, *sources]
            run(*command, environment={"INITRD": "No"})
        _pack(root, directory, variant)

    target = "vm-images ONLY=PART"
    if variant is None:
        return Image(debian.kept(f"vm.{release}.{architecture}", recipe, create, target), architecture)
    kept = debian.kept(f"vm.{variant.name}.{release}.{architecture}", recipe, create, target)
    return Image(kept, architecture, variant.kernel_options)


def _pack(root: Path, directory: Path, variant: Variant | None) -> None:
    for name, text in _FILES.items():
        (root / name).write_text(text)
    (root / "etc/hostname").unlink(missing_ok=True)  # the kernel's command line names the host
    (root / "etc/resolv.conf").unlink(missing_ok=True)
    (root / "etc/resolv.conf").symlink_to("../run/systemd/resolve/stub-resolv.conf")
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / "key")
    (root / "root/.ssh").mkdir(mode=0o700, exist_ok=True)
    shutil.copy(directory / "key.pub", root / "root/.ssh/authorized_keys")
    shutil.copy(max(root.glob("boot/vmlinuz-*")), directory / "kernel")
    if variant is not None:
        for name, text in variant.files.items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_text(text)
        run("sh", "-ec", variant.script, "sh", root)
    run("mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", "-d", root, directory / "disk", "12G")
    remove_tree(root)


@contextlib.contextmanager
def _foreign_programs(architecture: str) -> Iterator[None]:
    """Let the kernel run programs of this architecture through qemu, which packages' install scripts need."""
    if architecture == platform.machine():
        yield
        return
    rule = Path(f"/usr/lib/binfmt.d/qemu-{architecture}.conf").read_text().splitlines()[-1]
    name = f"orchestr8-test-{os.getpid()}"
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as cleanup:
        run("mount", "-t", "binfmt_misc", "binfmt_misc", directory)
        cleanup.callback(subprocess.run, ["umount", directory], check=True)
        Path(directory, "register").write_text(rule.replace(f"qemu-{architecture}", name, 1))
        cleanup.callback(Path(directory, name).write_text, "-1")
        yield
