"""Debian root file systems with systemd, sshd and a node's required packages, but no Python.

Only the build uses this machine's network, to download packages. The results are cached in .tmp and never modified, so
concurrent test runs can share them.
"""

from __future__ import annotations

import fcntl
import hashlib
import subprocess
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from functools import cache
from pathlib import Path

from distribution.downloads import debian_sources, own_release
from orchestr8.util.trees import remove_tree
from tests.install import readme

RELEASES = ("bookworm", "trixie")
SPARE_PACKAGE = "haproxy"  # the only package that apt can install there, from a local directory

_ROOTS = readme.ROOT / ".tmp" / "roots"
_PACKAGES = (
    *("systemd-sysv", "dbus", "openssh-server", "openssh-client", "sudo", "curl", "ca-certificates"),
    *("podman", "crun", "conmon", "netavark", "catatonit", "nftables", "iproute2", "iptables", "conntrack"),
    *("wireguard-tools", "e2fsprogs", "btrfs-progs", "haproxy"),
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
  apt-get -o APT::Sandbox::User=root download -qq {SPARE_PACKAGE}
  file=$(echo *.deb)
  (dpkg-deb --field $file; echo "Filename: ./$file"; echo "Size: $(stat -c %s $file)"
   echo "SHA256: $(sha256sum $file | cut -d" " -f1)") > Packages
  systemctl -q disable haproxy
  ssh-keygen -q -t ed25519 -N "" -f /root/.ssh/id_ed25519
  cp /root/.ssh/id_ed25519.pub /root/.ssh/authorized_keys
  echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" > /etc/ssh/ssh_known_hosts'
"""


def root(release: str) -> Path:
    """Return the root file system of this release, waiting for its build if necessary."""
    return begin()[release].result()


@cache
def begin() -> dict[str, Future[Path]]:
    """Start building all root file systems concurrently in the background."""
    # Not in the threads: the first call may run `apt-get update`, which fails while another one holds the lock.
    sources = {release: debian_sources(release) for release in sorted(RELEASES, key=own_release().__ne__)}
    pool = ThreadPoolExecutor(max_workers=len(RELEASES))
    builds = {release: pool.submit(_cached_root, release, listed) for release, listed in sources.items()}
    pool.shutdown(wait=False)
    return builds


def _cached_root(release: str, listed: list[str]) -> Path:
    return kept(release, [*_PACKAGES, *_MASKED, _FINISH, *listed], lambda directory: _make(release, directory, listed))


def kept(name: str, recipe: Sequence[str], make: Callable[[Path], None]) -> Path:
    """Return the cached directory for ``recipe``. If it is missing, one run builds it while the others wait."""
    _ROOTS.mkdir(parents=True, exist_ok=True)
    done = _ROOTS.resolve() / f"{name}-{hashlib.sha256(chr(10).join(recipe).encode()).hexdigest()[:12]}"
    with (_ROOTS / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not done.exists():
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
