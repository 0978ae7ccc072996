"""``python -m tests.install.fresh_clone RELEASE``: run the README's commands in a clone on a minimal Debian.

Each command gets a new system with only the packages that the README lists, and a clone in which nothing has run. The
system shares this machine's kernel and network, because the commands must download everything else themselves.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from bundle.downloads import debian_sources
from orchestr8.util.trees import remove_tree
from tests.install import debian
from tests.install.working_tree import clone_working_tree

PACKAGES = ("git", "make", "python3")
TARGETS = ("demo", "test")
# These give the system the same access to the package registries as this machine has.
_NETWORK_FILES = ("etc/resolv.conf", "etc/hosts", "etc/pip.conf")
_AUTHORITIES = "usr/local/share/ca-certificates"
_APT_SETTINGS = ("Acquire::Check-Valid-Until", "Acquire::http::Proxy", "Acquire::https::Proxy")
_ENTER = """\
mount --bind "$0" "$0"; cd "$0"
mount -t proc proc proc; mount --rbind /sys sys; mount --rbind /dev dev
mount -t tmpfs shm dev/shm; mount -t tmpfs -o mode=755 run run
mkdir -p run/lock run/netns .old; pivot_root . .old; umount -l .old
cd /src; make "$1"
"""


def main(release: str = "") -> int:
    if release not in debian.RELEASES:
        raise SystemExit(f"RELEASE: choose from {', '.join(debian.RELEASES)}")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    directory = Path(tempfile.mkdtemp(prefix="o8debian-", dir="/var/tmp"))  # Podman's storage needs a real disk
    try:
        _bootstrap(release, directory / "minimal")
        for target in TARGETS:
            print(f"== make {target} on {release}", flush=True)
            subprocess.run(["cp", "--archive", directory / "minimal", directory / target], check=True)
            clone_working_tree(directory / target / "src")
            if code := _make(directory / target, target):
                return code
    finally:
        remove_tree(directory)
    return 0


def _bootstrap(release: str, root: Path) -> None:
    settings = subprocess.check_output(["apt-config", "dump", *_APT_SETTINGS], text=True).splitlines()
    options = ["--quiet", "--variant=minbase", "--keyring=/usr/share/keyrings", f"--include={','.join(PACKAGES)}"]
    options += [f"--aptopt={line}" for line in settings]
    subprocess.run(["mmdebstrap", *options, release, root, *debian_sources(release)], check=True)
    for name in _NETWORK_FILES:
        if Path("/", name).exists():
            shutil.copyfile(Path("/", name), root / name)
    if Path("/", _AUTHORITIES).exists():
        shutil.copytree(Path("/", _AUTHORITIES), root / _AUTHORITIES, dirs_exist_ok=True)


def _make(root: Path, target: str) -> int:
    environment = {
        "HOME": "/root",
        "PATH": "/usr/sbin:/usr/bin:/sbin:/bin",
        **{name: value for name, value in os.environ.items() if name.lower().endswith("_proxy") or name == "O8_SEED"},
    }
    unshare = ["unshare", "--mount", "--propagation=private", "--pid", "--uts", "--ipc", "--fork", "--kill-child"]
    with subprocess.Popen([*unshare, "sh", "-ec", _ENTER, root, target], env=environment) as process:
        try:
            return process.wait()
        except KeyboardInterrupt:
            process.wait()  # the signal has also reached the tests, which are removing their labs
            raise


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
