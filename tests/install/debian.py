"""Debian root file systems with systemd, sshd and a node's required packages, but no Python.

`make install-packages` builds them. They are cached in .tmp and never modified, so concurrent test runs can share them.
"""

from __future__ import annotations

import fcntl
import hashlib
import subprocess
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from pathlib import Path

from bundle.downloads import debian_sources, own_release
from orchestr8.util.trees import remove_tree
from tests.install import readme
from tests.support.isolation import require_network

RELEASES = ("bookworm", "trixie")
SPARE_PACKAGE = "haproxy"  # apt can install only this package and git there, from a local directory

_ROOTS = readme.ROOT / ".tmp" / "roots"
_PACKAGES = (
    *("systemd-sysv", "dbus", "openssh-server", "openssh-client", "sudo", "curl", "ca-certificates"),
    *("podman", "crun", "conmon", "netavark", "catatonit", "nftables", "iproute2", "iptables", "conntrack"),
    *("wireguard-tools", "e2fsprogs", "btrfs-progs", "haproxy", "git"),
)
_MAKE_SECONDS = 1200
# The first two would reconfigure the kernel, which is shared with this machine. The others only waste time.
_MASKED = (
    *("systemd-sysctl.service", "systemd-modules-load.service", "systemd-binfmt.service", "e2scrub_reap.service"),
    *("apt-daily.timer", "apt-daily-upgrade.timer", "dpkg-db-backup.timer", "e2scrub_all.timer", "fstrim.timer"),
    *("console-getty.service", "getty.target", "podman-auto-update.service", "podman-auto-update.timer"),
    *("podman-restart.service", "podman-clean-transient.service", "netavark-dhcp-proxy.service"),
)
_FINISH = f"""\
mkdir -p "$1/srv/packages"
chroot "$1" sh -ec 'cd /srv/packages
  apt-get -o APT::Sandbox::User=root download -qq {SPARE_PACKAGE} git
  mv git_*.deb git.deb  # its epoch would put a percent sign in the URL
  for file in *.deb; do
    dpkg-deb --field $file; echo "Filename: ./$file"; echo "Size: $(stat -c %s $file)"
    echo "SHA256: $(sha256sum $file | cut -d" " -f1)"; echo
  done > Packages
  systemctl -q disable haproxy
  ssh-keygen -q -t ed25519 -N "" -f /root/.ssh/id_ed25519
  cp /root/.ssh/id_ed25519.pub /root/.ssh/authorized_keys
  echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" > /etc/ssh/ssh_known_hosts'
"""


@cache
def root(release: str) -> Path:
    """Return the root file system of this release."""
    listed = debian_sources(release)
    recipe = [*_PACKAGES, *_MASKED, _FINISH, *listed]
    return kept(release, recipe, lambda directory: _make(release, directory, listed), "install-packages")


def build_all() -> None:
    debian_sources(own_release())  # the first call may run `apt-get update`, which fails beside another one
    with ThreadPoolExecutor() as pool:
        list(pool.map(root, RELEASES))


def kept(name: str, recipe: Sequence[str], make: Callable[[Path], None], target: str) -> Path:
    """Return the cached directory for ``recipe``. The Makefile's ``target`` builds it if it is missing."""
    _ROOTS.mkdir(parents=True, exist_ok=True)
    done = _ROOTS.resolve() / f"{name}-{hashlib.sha256(chr(10).join(recipe).encode()).hexdigest()[:12]}"
    with (_ROOTS / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not done.exists():
            require_network(f"the system {name}", target)
            for outdated in _ROOTS.glob(f"{name}-*"):
                remove_tree(outdated)
            unfinished = done.with_name(f"{name}-unfinished")
            make(unfinished)
            unfinished.rename(done)
    return done


def _make(release: str, directory: Path, listed: list[str]) -> None:
    options = ["--quiet", "--variant=minbase", "--keyring=/usr/share/keyrings", f"--include={','.join(_PACKAGES)}"]
    command = ["mmdebstrap", *options, f"--customize-hook={_FINISH}", release, str(directory), *listed]
    done = subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=_MAKE_SECONDS, check=False
    )
    assert done.returncode == 0, f"mmdebstrap exited with {done.returncode}:\n{done.stdout[-3000:]}{done.stderr}"
    for unit in _MASKED:
        (directory / "etc/systemd/system" / unit).symlink_to("/dev/null")
    (directory / "etc/apt/sources.list").write_text("deb [trusted=yes] file:/srv/packages ./\n")
    (directory / "etc/resolv.conf").write_text("")
