"""Downloads what a release bundles: Debian packages, the locked Python packages and programs. Installs nothing.

apt verifies Debian's packages against the archive's signature. Everything else is verified against a hash in the source
tree.
"""

from __future__ import annotations

import platform
import re
import sys
import time
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from packaging.markers import Marker
from rattler import Channel

from bundle.build_support import SOURCE, BuildError, Cache, run, sha256

DEBIAN_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}

_KEYS = "/usr/share/keyrings/debian-archive-keyring.gpg"
_GLIBC_MINOR = 36  # Debian 12's
_DOWNLOAD_SECONDS = 180
_STARTED = str(time.time()).encode()


class Program(NamedTuple):
    """A program in a release. The fields from ``conda_name`` to ``sha256`` describe conda-forge's package."""

    name: str
    license: str
    conda_name: str
    version: str
    conda_build: str
    sha256: str
    is_in_debian: bool = True


PROGRAMS = (
    Program(
        name="kubectl",
        license="Apache-2.0",
        conda_name="kubernetes-client",
        version="1.34.3",
        conda_build="h6950dcc_0",
        sha256="1d64241b9bc5bd6513094543b98e19ce80918b9df392cee6e001aebaafadcc8e",
    ),
    Program(
        name="restic",
        license="BSD-2-Clause",
        conda_name="restic",
        version="0.18.1",
        conda_build="ha8f183a_0",
        sha256="1e2d4fe6361205cc1e40282284fe616f504999368f5bed1a5791b670a63f451c",
    ),
    # The Kustomize in kubectl 1.34 rejects Helm 4.
    Program(
        name="helm",
        license="Apache-2.0",
        conda_name="kubernetes-helm",
        version="3.19.0",
        conda_build="h519d9b9_0",
        sha256="fe3c66055645592d83f85603ad03392cb1df5fa205786f6b3dd5e8548009a899",
        is_in_debian=False,
    ),
)


def own_release() -> str:
    """Return this host's Debian release."""
    return platform.freedesktop_os_release()["VERSION_CODENAME"]


def debian_sources(release: str) -> list[str]:
    """Return this host's sources.list lines for Debian, rewritten for ``release``."""
    form = "deb $(REPO_URI) $(CODENAME) $(COMPONENT)"
    query = ["apt-get", "indextargets", "--format", form, "Created-By: Packages", "Origin: Debian", "Component: main"]
    if not run(*query):  # apt knows the origins only after it has fetched the package lists
        run("apt-get", "-qq", "update")
    return sorted({line.replace(f" {own_release()}", f" {release}") for line in run(*query).splitlines()})


def debian_packages(cache: Cache, release: str, architecture: str, names: Sequence[str]) -> list[Path]:
    """Return the .deb files of a Debian release and architecture, regardless of this host's own."""

    def fetch(directory: Path) -> None:
        state = cache.downloads / f"apt-{release}-{architecture}"
        (state / "lists/partial").mkdir(parents=True, exist_ok=True)
        lines = (line.replace("deb ", f"deb [signed-by={_KEYS}] ", 1) + "\n" for line in debian_sources(release))
        (state / "sources.list").write_text("".join(lines))
        settings = {
            "Dir::Etc::SourceList": state / "sources.list",
            "Dir::Etc::SourceParts": "-",
            "Dir::Etc::Preferences": "-",
            "Dir::Etc::PreferencesParts": "-",
            "Dir::State::Lists": state / "lists",
            "Dir::State::Status": "/dev/null",
            "Dir::Cache": state,
            "APT::Architecture": DEBIAN_ARCHITECTURES[architecture],
            "APT::Architectures": DEBIAN_ARCHITECTURES[architecture],
            "APT::Default-Release": "",
            "APT::Update::Error-Mode": "any",
            "Acquire::Languages": "none",
        }
        # Disable the host's update hooks, which are meant for its own lists. Keep its other settings, such as a proxy.
        (state / "apt.conf").write_text("#clear APT::Update;\n#clear Acquire::IndexTargets::deb::DEP-11;\n")
        apt = ["apt-get", "-qq", f"-c={state}/apt.conf", *(f"-o{name}={value}" for name, value in settings.items())]
        run(*apt, "update")
        run(*apt, "download", *names, directory=directory)

    inputs = [" ".join(names).encode(), _STARTED if cache.refresh else b""]
    return sorted(cache.download(f"debian-{release}-{architecture}", inputs, fetch).glob("*.deb"))


def python_packages(cache: Cache, architecture: str) -> list[Path]:
    """Return the wheels (or source archives) in constraints.txt, verified with the hashes in requirements.lock."""
    wanted = _requirements(architecture)

    def fetch(directory: Path) -> None:
        (directory / "requirements.txt").write_text(wanted)
        glibcs = ["manylinux2014", *(f"manylinux_2_{minor}" for minor in range(17, _GLIBC_MINOR + 1))]
        target = [*(f"--platform={each}_{architecture}" for each in glibcs), "--python-version=3.11", "--abi=cp311"]
        pip = [sys.executable, "-m", "pip", "download", "-q", "--no-deps", "--require-hashes"]
        run(*pip, *target, "-r", "requirements.txt", directory=directory)
        (directory / "requirements.txt").unlink()

    return sorted(cache.download(f"python-{architecture}", [wanted.encode()], fetch).iterdir())


def programs_for(architecture: str) -> list[Program]:
    """Return the programs that have a package for this architecture."""
    return [each for each in PROGRAMS if architecture == "x86_64" or each.is_in_debian]


def program_package(cache: Cache, program: Program, architecture: str) -> Path:
    """Return a program's package: conda-forge's for x86-64, and otherwise Debian 13's, which is older."""
    if architecture != "x86_64":
        return debian_packages(cache, "trixie", architecture, [program.name])[0]
    file_name = f"{program.conda_name}-{program.version}-{program.conda_build}.conda"
    url = f"{Channel('conda-forge').base_url.rstrip('/')}/linux-64/{file_name}"

    def fetch(directory: Path) -> None:
        try:
            with urllib.request.urlopen(url, timeout=_DOWNLOAD_SECONDS) as response:
                content = response.read()
        except OSError as error:
            raise BuildError(f"{url}: {error}; the first build needs the network") from error
        if sha256(content) != program.sha256:
            raise BuildError(f"{url} does not have the SHA-256 {program.sha256}")
        (directory / file_name).write_bytes(content)

    return cache.download(program.name, [program.sha256.encode()], fetch) / file_name


def _requirements(architecture: str) -> str:
    lock = (SOURCE / "requirements.lock").read_text().replace("\\\n", " ")
    hashes = {line.split()[0]: re.findall(r"--hash=\S+", line) for line in lock.splitlines() if line.strip()}
    target = {"python_version": "3.11", "python_full_version": "3.11.2", "platform_machine": architecture}
    lines = []
    for line in (SOURCE / "constraints.txt").read_text().splitlines():
        pin, _, marker = (each.strip() for each in line.partition(";"))
        if pin not in hashes:
            raise BuildError(f"{pin} of constraints.txt is not in requirements.lock: run `make lock`")
        if not marker or Marker(marker).evaluate(target):
            lines.append(" ".join([pin, *hashes[pin]]) + "\n")
    return "".join(lines)
