"""A Debian 12 root file system with the last release in the virtual environment /opt/orchestr8."""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
from pathlib import Path

from bundle.downloads import debian_sources
from tests import ROOT
from tests.install import debian
from tests.support.cli import released

_RELEASE = "bookworm"
_AUTHORITIES = "etc/ssl/certs/ca-certificates.crt"
_NETWORK_FILES = ("etc/resolv.conf", "etc/hosts", _AUTHORITIES)
_MAKE_SECONDS = 1200
_LIBRARIES = ROOT / "constraints.txt"
# The archive has no pyproject.toml, so the last lines do manually what pip would do.
_INSTALL = f"""\
apt-get update -qq; apt-get install -qq --no-install-recommends python3-venv
python3 -m venv /opt/orchestr8
/opt/orchestr8/bin/pip install --quiet --no-cache-dir -r /constraints.txt
cd /opt/orchestr8/lib/python3*/site-packages
python3 -m tarfile --extract /source.tar.xz; rm /source.tar.xz /constraints.txt; mv systemd orchestr8/
printf %s {shlex.quote(released.VERSION_MODULE)} >orchestr8/version.py
python3 -m compileall -q orchestr8
printf '#!/opt/orchestr8/bin/python3\\nfrom orchestr8.__main__ import main\\nmain()\\n' >/opt/orchestr8/bin/orchestr8
chmod 755 /opt/orchestr8/bin/orchestr8
ln -s /opt/orchestr8/bin/orchestr8 /usr/local/bin/orchestr8
"""
_ENTER = 'mount -t proc proc "$0/proc"; mount --rbind /dev "$0/dev"; exec chroot "$0" sh -ec "$1"'


def root() -> Path:
    bare = debian.root(_RELEASE)
    recipe = [bare.name, _LIBRARIES.read_text(), _INSTALL]
    return debian.kept("previous", recipe, lambda directory: _make(bare, directory), "previous-root")


def _make(bare: Path, directory: Path) -> None:
    """Install using this machine's network settings, then restore the original settings."""
    subprocess.run(["cp", "--archive", str(bare), str(directory)], check=True)
    for path in _NETWORK_FILES:
        shutil.copyfile(f"/{path}", directory / path)
    (directory / "etc/apt/sources.list").write_text("\n".join(debian_sources(_RELEASE)))
    for each in (released.ARCHIVE, _LIBRARIES):
        shutil.copy(each, directory)
    environment = {
        "PATH": "/usr/sbin:/usr/bin",
        "PIP_CERT": f"/{_AUTHORITIES}",
        **{name: value for name, value in os.environ.items() if name.lower().endswith("_proxy")},
    }
    unshare = ["unshare", "--mount", "--propagation=private", "--pid", "--fork", "--kill-child"]
    options = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True, "timeout": _MAKE_SECONDS}
    done = subprocess.run(
        [*unshare, "sh", "-ec", _ENTER, str(directory), _INSTALL], env=environment, check=False, **options
    )
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr
    for path in (*_NETWORK_FILES, "etc/apt/sources.list"):
        shutil.copyfile(bare / path, directory / path)
