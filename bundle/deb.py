"""Builds the .deb: the tree in /usr/lib/orchestr8, the command, manual pages and shell completion.

The package has no systemd units and no maintainer scripts. `orchestr8 install` copies the tree to the host's installed
versions like any other release, so apt never changes the code of a running master or worker.
"""

from __future__ import annotations

import hashlib
import os
import tempfile
from pathlib import Path

from bundle.build_support import SOURCE, run
from bundle.bundled import LICENSES
from bundle.downloads import DEBIAN_ARCHITECTURES
from orchestr8.cli.hosts.local.packages import PRESET, PRESET_FILE
from orchestr8.cli.hosts.shell import man_pages
from orchestr8.cli.hosts.shell.command import completion_script
from orchestr8.cli.main import main
from orchestr8.distributions.table import DEBIAN
from orchestr8.release import tree
from orchestr8.release.archive import compressed
from orchestr8.release.file import Release
from orchestr8.release.versions import create_readable_directory

_TREE = "usr/lib/orchestr8"
_SCRIPTS = {
    "bash": "bash-completion/completions/orchestr8",
    "zsh": "zsh/vendor-completions/_orchestr8",
    "fish": "fish/vendor_completions.d/orchestr8.fish",
}
_CONTROL = """\
Package: orchestr8
Version: {version}
Architecture: {architecture}
Maintainer: orchestr8 project <orchestr8@localhost>
Installed-Size: {size_kib}
Depends: {depends}
Recommends: bash-completion, man-db
Suggests: openssh-client
Section: admin
Priority: optional
{homepage}Description: turns Linux hosts into a cluster with the Kubernetes API
 Master, worker and command line of a Kubernetes-compatible orchestrator, with
 kubectl and restic. Installing it starts nothing: see orchestr8(1).
"""
_COPYRIGHT = f"""\
orchestr8 is under the Apache License 2.0: /usr/share/common-licenses/Apache-2.0.
The licences of what it bundles are in /{_TREE}/{LICENSES}.
"""


def write(directory: Path, release: Release, built_at: int) -> Path:
    """Write the package into the directory. ``built_at``, in Unix time, becomes the timestamp of every file."""
    version, architecture = release.manifest.version, DEBIAN_ARCHITECTURES[release.manifest.architecture]
    package = directory / f"orchestr8_{version}_{architecture}.deb"
    with tempfile.TemporaryDirectory() as name:
        root = Path(name, "root")
        create_readable_directory(root / _TREE)
        release.unpack(root / _TREE)
        create_readable_directory(root / "usr/bin")
        (root / "usr/bin/orchestr8").symlink_to(f"../lib/orchestr8/{tree.COMMAND}")
        for path, content in _shared_files().items():
            _write(root / "usr/share" / path, content)
        # apt unpacks all packages before it configures any, so this applies when haproxy is installed as a dependency.
        _write(root / "usr/lib" / PRESET_FILE, PRESET.encode())
        files = sorted(path for path in root.rglob("*") if path.is_file() and not path.is_symlink())
        sums = (f"{hashlib.md5(path.read_bytes()).hexdigest()}  {path.relative_to(root)}\n" for path in files)
        _write(root / "DEBIAN/md5sums", "".join(sums).encode())
        control = _CONTROL.format(
            version=version,
            architecture=architecture,
            homepage=f"Homepage: {url}\n" if (url := os.environ.get("ORCHESTR8_PROJECT_URL")) else "",
            size_kib=sum(path.stat().st_size // 1024 + 1 for path in files),
            depends=", ".join(sorted(DEBIAN.packages_for(["master", "worker"]))),
        )
        _write(root / "DEBIAN/control", control.encode())
        for each in (root, *root.rglob("*")):
            os.utime(each, (built_at, built_at), follow_symlinks=False)
        build = ["dpkg-deb", "--root-owner-group", "-Zzstd", "-z3", "--build"]
        run(*build, root, package, environment={"SOURCE_DATE_EPOCH": str(built_at)})
    return package


def _shared_files() -> dict[str, bytes]:
    """Return the files under /usr/share, in the locations and formats that Debian expects."""
    scripts = {path: completion_script(main, shell).encode() for shell, path in _SCRIPTS.items()}
    pages = {f"man/man1/{name}.gz": compressed(text.encode()) for name, text in man_pages.pages(main).items()}
    changelog = compressed((SOURCE / "CHANGELOG.md").read_bytes())
    return {"doc/orchestr8/copyright": _COPYRIGHT.encode(), "doc/orchestr8/changelog.gz": changelog, **scripts, **pages}


def _write(path: Path, content: bytes) -> None:
    create_readable_directory(path.parent)
    path.write_bytes(content)
    path.chmod(0o644)
