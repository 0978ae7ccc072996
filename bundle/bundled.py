"""Selects the third-party files for the tree, and describes the packages that they come from.

The tree has its own C library and loader, so it needs only a kernel and /bin/sh on the host. No binary is modified.
"""

from __future__ import annotations

import email
import fnmatch
import json
import tarfile
import tempfile
import zipfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from bundle.build_support import BuildError, run, sha256
from bundle.downloads import Program
from orchestr8.master.ingress.gateway import installation as gateway
from orchestr8.master.storage.snapshots import installation as snapshots
from orchestr8.release import tree
from orchestr8.release.archive import Entry

LICENSES = "share/licenses"
KUBECTL = "libexec/kubectl"
RESTIC = "libexec/restic"
# Upstream repository -> (the directory that holds its definitions, their version)
DEFINITIONS = {
    "kubernetes-sigs/gateway-api": ("orchestr8/master/ingress/gateway/standard_channel/", gateway.VERSION),
    "kubernetes-csi/external-snapshotter": (
        "orchestr8/master/storage/snapshots/definitions/",
        snapshots.VERSION,
    ),
}
BROWSER_LIBRARIES = "orchestr8/dashboard/vendor/"

_GCC = "GPL-3.0-or-later WITH GCC-exception-3.1"
# Debian package -> (licence, the libraries to bundle). The last two packages provide only licence texts.
DEBIAN_PACKAGES = {
    "python3.11-minimal": ("Python-2.0", ""),
    "libpython3.11-minimal": ("Python-2.0", ""),
    "libpython3.11-stdlib": ("Python-2.0", ""),
    "libc6": ("LGPL-2.1-or-later", "libc.so.6 libm.so.6 libdl.so.2 libpthread.so.0 librt.so.1 libresolv.so.2"),
    "libgcc-s1": (_GCC, "libgcc_s.so.1"),
    "libstdc++6": (_GCC, "libstdc++.so.6"),
    "libssl3": ("Apache-2.0", "libssl.so.3 libcrypto.so.3"),
    "zlib1g": ("Zlib", "libz.so.1"),
    "libbz2-1.0": ("bzip2-1.0.6", "libbz2.so.1.0"),
    "liblzma5": ("LicenseRef-public-domain", "liblzma.so.5"),
    "libexpat1": ("MIT", "libexpat.so.1"),
    "libffi8": ("MIT", "libffi.so.8"),
    "libsqlite3-0": ("blessing", "libsqlite3.so.0"),
    "gcc-12-base": ("", ""),
    "base-files": ("", ""),
}
# Python packages whose metadata does not name the licence that they include.
_UNDECLARED_LICENSES = {"pyrage": "MIT", "requests-unixsocket": "Apache-2.0"}
# Parts of the standard library that nothing imports, or that would need more libraries.
_UNUSED = (
    *("test/*", "pydoc_data/*", "turtle.py", "venv/*", "distutils/*", "curses/*", "dbm/*"),
    *("sitecustomize.py", "EXTERNALLY-MANAGED", "lib-dynload/*test*", "lib-dynload/*xx*"),
    *(f"lib-dynload/{name}.*" for name in ("_crypt", "_curses", "_curses_panel", "_dbm", "_uuid")),
    *(f"lib-dynload/{name}.*" for name in ("nis", "ossaudiodev", "readline")),
)


class Component(NamedTuple):
    """A package with files in the release. ``sha256`` is the hash of the downloaded package."""

    name: str
    version: str
    purl: str
    license: str
    sha256: str


class Bundle(NamedTuple):
    """Files by their path in the tree, and the packages that they come from."""

    files: dict[str, Entry]
    components: list[Component]


def interpreter(packages: list[Path]) -> Bundle:
    """Extract Python, its standard library and the C libraries from Debian's packages."""
    bundle = Bundle({}, [])
    with tempfile.TemporaryDirectory() as name:
        root = Path(name)
        for package in packages:
            run("dpkg-deb", "--extract", package, root)
        libraries = {path.name: path for path in root.glob("**/lib/*-linux-gnu/*")}
        for package in packages:
            license_, taken = DEBIAN_PACKAGES[package.name.partition("_")[0]]
            if license_:
                bundle.components.append(component := _debian_component(package, license_, "debian-12"))
                copyright_ = (root / "usr/share/doc" / component.name / "copyright").read_bytes()
                bundle.files[f"{LICENSES}/{component.name}/copyright"] = Entry(copyright_)
            bundle.files.update({f"{tree.LIBRARIES}/{each}": _entry(libraries[each]) for each in taken.split()})
        (loader,) = (path for each, path in libraries.items() if each.startswith("ld-linux"))
        bundle.files[tree.LOADER] = _entry(loader)
        bundle.files[tree.INTERPRETER] = _entry(root / "usr/bin/python3.11")
        for each, path in _files_in(root / "usr/lib/python3.11"):
            if not any(fnmatch.fnmatch(each, pattern) for pattern in _UNUSED):
                bundle.files[f"{tree.PACKAGES}/{each}"] = Entry(path.read_bytes())
        for each, path in _files_in(root / "usr/share/common-licenses"):
            bundle.files[f"{LICENSES}/common-licenses/{each}"] = Entry(path.read_bytes())
    return bundle


def python_package(package: Path) -> Bundle:
    """Return the files of a wheel, or of a source archive with one pure Python package."""
    if package.suffix == ".whl":
        files = wheel_files(package)
        (described,) = (content for name, content in files.items() if fnmatch.fnmatch(name, "*.dist-info/METADATA"))
        licenses = {name: content for name, content in files.items() if ".dist-info/" in name and _is_license(name)}
    else:
        with tarfile.open(package) as tar:
            whole = {each.name.partition("/")[2]: file.read() for each in tar if (file := tar.extractfile(each))}
        files = {name: each for name, each in whole.items() if name.startswith(f"{package.name.partition('-')[0]}/")}
        described, licenses = whole["PKG-INFO"], {name: each for name, each in whole.items() if _is_license(name)}
    metadata = email.message_from_bytes(described)
    name, version = metadata["Name"].lower().replace("_", "-"), metadata["Version"]
    if not licenses:
        raise BuildError(f"{package.name} contains no licence text, which a release must include")
    classified = [each.rpartition(" :: ")[2] for each in metadata.get_all("Classifier", []) if "License ::" in each]
    declared = metadata["License-Expression"] or " or ".join(classified) or metadata["License"]
    if not (license_ := (declared or _UNDECLARED_LICENSES.get(name, "")).partition("\n")[0]):
        raise BuildError(f"{package.name} does not name its licence: read it, and add it to _UNDECLARED_LICENSES")
    return Bundle(
        {f"{tree.PACKAGES}/{each}": Entry(content) for each, content in files.items()}
        | {f"{LICENSES}/{name}/{_license_path(each)}": Entry(content) for each, content in licenses.items()},
        [Component(name, version, f"pkg:pypi/{name}@{version}", license_, sha256(package.read_bytes()))],
    )


def browser_libraries(own_files: Mapping[str, bytes]) -> Bundle:
    """Return the licences of the npm packages that are vendored in orchestr8.

    Each has a directory with its LICENSE, and a package.json with its name, version, license and sha256.
    """
    bundle = Bundle({}, [])
    inside = (each.removeprefix(BROWSER_LIBRARIES) for each in own_files if each.startswith(BROWSER_LIBRARIES))
    for name in sorted({each.partition("/")[0] for each in inside}):
        text, described = (own_files.get(f"{BROWSER_LIBRARIES}{name}/{each}") for each in ("LICENSE", "package.json"))
        if text is None or described is None:
            raise BuildError(
                f"{BROWSER_LIBRARIES}{name} needs a LICENSE and a package.json, which a release must include"
            )
        package = json.loads(described)
        purl = f"pkg:npm/{quote(package['name'])}@{package['version']}"
        bundle.components.append(Component(name, package["version"], purl, package["license"], package["sha256"]))
        bundle.files[f"{LICENSES}/{name}/LICENSE"] = Entry(text)
    return bundle


def definitions(own_files: Mapping[str, bytes]) -> Bundle:
    """Return the licences of the CustomResourceDefinitions that are vendored in orchestr8."""
    bundle = Bundle({}, [])
    for repository, (directory, version) in DEFINITIONS.items():
        name, digest = repository.partition("/")[2], sha256(own_files[f"{directory}definitions.json.xz"])
        bundle.components.append(Component(name, version, f"pkg:github/{repository}@{version}", "Apache-2.0", digest))
        for each in ("LICENSE", "NOTICE"):
            bundle.files[f"{LICENSES}/{name}/{each}"] = Entry(own_files[directory + each])
    return bundle


def wheel_files(wheel: Path) -> dict[str, bytes]:
    with zipfile.ZipFile(wheel) as packed:
        return {name: packed.read(name) for name in packed.namelist() if not name.endswith("/")}


def program(wanted: Program, package: Path) -> Bundle:
    """Extract a program and its licences from conda-forge's or Debian's package."""
    with tempfile.TemporaryDirectory() as name:
        root = Path(name)
        if package.suffix == ".deb":
            run("dpkg-deb", "--extract", package, root)
            binary, licenses = root / "usr/bin" / wanted.name, root / "usr/share/doc" / wanted.name
            component = _debian_component(package, wanted.license, "debian-13")
        else:
            with zipfile.ZipFile(package) as packed:
                packed.extractall(root)
            for inner in root.glob("*.tar.zst"):
                run("tar", "--zstd", "-xf", inner, "-C", root)
            binary, licenses = root / "bin" / wanted.name, root / "info/licenses"
            purl = f"pkg:conda/{wanted.conda_name}@{wanted.version}?channel=conda-forge&subdir=linux-64"
            component = Component(wanted.name, wanted.version, purl, wanted.license, sha256(package.read_bytes()))
        texts = {each: path for each, path in _files_in(licenses) if path.suffix != ".gz"}
        files = {f"{LICENSES}/{wanted.name}/{each}": Entry(path.read_bytes()) for each, path in texts.items()}
        # Helm is statically linked, so it needs no launcher.
        path = tree.HELM if wanted.name == "helm" else f"libexec/{wanted.name}"
        return Bundle({path: _entry(binary), **files}, [component])


def _debian_component(package: Path, license_: str, release: str) -> Component:
    shown = run("dpkg-deb", "--show", "--showformat=${Package} ${Version} ${Architecture}", package)
    name, version, architecture = shown.split()
    purl = f"pkg:deb/debian/{quote(name)}@{quote(version, safe=':')}?arch={architecture}&distro={release}"
    return Component(name, version, purl, license_, sha256(package.read_bytes()))


def _is_license(name: str) -> bool:
    return Path(name).name.upper().startswith(("LICEN", "COPYING", "NOTICE"))


def _license_path(name: str) -> str:
    """Keep a licence's subdirectory, because a package has several of the same name if it includes others' code."""
    return name.rpartition(".dist-info/")[2].removeprefix("licenses/")


def _entry(path: Path) -> Entry:
    return Entry(path.read_bytes(), bool(path.stat().st_mode & 0o100))


def _files_in(directory: Path) -> Iterator[tuple[str, Path]]:
    """Yield the name and path of each file, skipping symlinks that point outside, to the build host's files."""
    for path in directory.rglob("*"):
        if path.is_file() and path.resolve().is_relative_to(directory.resolve()):
            yield str(path.relative_to(directory)), path
