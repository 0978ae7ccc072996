"""Fresh Debian root file systems, on each of which orchestr8 is installed by typing what README.md says.

Only this has the machine's network, for the package registries, and how they are reached (pip's settings in the
environment, the authorities that the machine trusts). What Debian's packages brought is kept below .tmp for the next
run; the program and its libraries are always installed anew, the newest that pyproject.toml allows.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
from concurrent.futures import Future, ThreadPoolExecutor
from functools import cache
from pathlib import Path

from tests.install import readme

RELEASES = ("bookworm", "trixie")
_ROOTS = readme.ROOT / ".tmp" / "roots"
_BARE = "systemd-sysv,dbus,ca-certificates"  # what boots, and trusts the registries
_INSTALL_SECONDS = 1200
# These would set up the machine that the tests run on, whose kernel they share.
_MASKED = ("systemd-sysctl.service", "systemd-modules-load.service")
_AUTHORITIES = "etc/ssl/certs/ca-certificates.crt"
_TYPE = """\
mount --bind "$0" "$0"
mount -t proc proc "$0/proc"; mount --rbind /dev "$0/dev"; mount -t tmpfs tmpfs "$0/tmp"
mkdir -p "$0/root/orchestr8"; mount --bind --read-only "$1" "$0/root/orchestr8"
exec chroot "$0" sh -ec 'cd /root/orchestr8; eval "$0"' "$2"
"""


def installed(release: str) -> Path:
    """The root of this release, as soon as it is there."""
    return begin()[release].result()


@cache
def begin() -> dict[str, Future[Path]]:
    """All are made at the same time, beside whatever else runs."""
    pool = ThreadPoolExecutor(max_workers=len(RELEASES))
    begun = {release: pool.submit(_install, release) for release in sorted(RELEASES, key=own_release().__ne__)}
    pool.shutdown(wait=False)
    return begun


def own_release() -> str:
    """Return the Debian release of the machine that the tests run on."""
    lines = Path("/etc/os-release").read_text().replace('"', "").splitlines()
    return dict(line.split("=", 1) for line in lines if "=" in line)["VERSION_CODENAME"]


def _install(release: str) -> Path:
    packages = [line for line in readme.install() if line.startswith("apt ")]
    sources = _sources(release)
    wanted = hashlib.sha256("\n".join([_BARE, *_MASKED, *packages, *sources]).encode()).hexdigest()
    root = _ROOTS / release
    made = _ROOTS / f"{release}.made"
    if not made.exists() or made.read_text() != wanted:
        made.unlink(missing_ok=True)
        shutil.rmtree(root, ignore_errors=True)
        _ROOTS.mkdir(parents=True, exist_ok=True)
        options = ["--quiet", "--variant=minbase", "--keyring=/usr/share/keyrings", f"--include={_BARE}"]
        _run(["mmdebstrap", *options, release, str(root), *sources])
        for unit in _MASKED:
            (root / "etc/systemd/system" / unit).symlink_to("/dev/null")
        _type(root, packages)
        made.write_text(wanted)
    for earlier in (root / "opt/orchestr8", root / "usr/local/bin/orchestr8"):
        shutil.rmtree(earlier) if earlier.is_dir() else earlier.unlink(missing_ok=True)
    _type(root, [line for line in readme.install() if line not in packages])
    return root


def _type(root: Path, lines: list[str]) -> None:
    """One after the other, as root in a copy of the repository."""
    for file in ("etc/resolv.conf", "etc/hosts", _AUTHORITIES):
        (root / file).unlink(missing_ok=True)
        shutil.copyfile(f"/{file}", root / file)
    reached_by = {name: value for name, value in os.environ.items() if name.lower().endswith("_proxy")}
    environment = {
        "HOME": "/root",
        "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        "LANG": "C.UTF-8",
        "PIP_CERT": f"/{_AUTHORITIES}",
        **reached_by,
    }
    apart = ["unshare", "--mount", "--propagation=private", "--pid", "--fork", "--kill-child"]
    for line in lines:
        _run([*apart, "sh", "-ec", _TYPE, str(root), str(readme.ROOT), line], environment)


def _run(command: list[str], environment: dict[str, str] | None = None) -> None:
    options = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True, "timeout": _INSTALL_SECONDS}
    done = subprocess.run(["nice", "-n10", *command], env=environment, check=False, **options)
    assert done.returncode == 0, f"`{command[-1]}` ended with {done.returncode}:\n{done.stdout[-3000:]}{done.stderr}"


def _sources(release: str) -> list[str]:
    """Return where this machine gets Debian's packages from, for another release."""
    form = "deb $(REPO_URI) $(CODENAME) $(COMPONENT)"
    words = ["apt-get", "indextargets", "--format", form, "Created-By: Packages", "Origin: Debian", "Component: main"]
    output = subprocess.run(words, check=True, capture_output=True, text=True).stdout
    return sorted({line.replace(f" {own_release()}", f" {release}") for line in output.splitlines()})
