"""The `make dist` binary, built once per test run, and variants of it that take about a second each to build."""

from __future__ import annotations

import atexit
import dataclasses
import gzip
import shlex
import tempfile
from collections.abc import Sequence
from functools import cache
from pathlib import Path

from bundle import binary, signing
from bundle.build_support import SOURCE
from orchestr8.master.ingress.proxy.pods import SUPERVISOR
from orchestr8.release import tree
from orchestr8.release.archive import Entry, compressed, pack_part
from orchestr8.release.keys import SigningKey
from orchestr8.release.manifest import UPGRADES_FROM, own_architecture, version_order
from orchestr8.util.trees import remove_tree
from tests.support.cli import released as last_release
from tests.support.download_cache import CACHE

_OWN = own_architecture()
KEY_FILE = SOURCE / ".tmp/dist/key-of-tests.pem"
FAILURE = "this version cannot start on this host"

# Match the daemon commands: `orchestr8 master` or `orchestr8 worker`, followed only by options.
_FAIL = """case "$1 $2" in "master " | "worker " | "master -"* | "worker -"*)
  case $(uname -n) in {hosts}) echo "{failure}" >&2; exit 1 ;; esac
esac
"""


@cache
def built(architecture: str = _OWN) -> Path:
    """Return the binary built from this source tree, named orchestr8."""
    return variant(_built(architecture)[1].version, architecture=architecture)


def version() -> str:
    return _built(_OWN)[1].version


def later(steps: int = 1) -> str:
    """Return a version that is ``steps`` releases newer than the built one."""
    *series, last = version_order(version())
    return ".".join(map(str, [*series, last + steps])) + "+test"


def key() -> SigningKey:
    return signing.read_or_create_key(KEY_FILE)


def variant(
    version: str | None = None,
    *,
    other_key: bool = False,
    upgrades_from: str | None = None,
    failing_hosts: Sequence[str] = (),
    other_proxy: bool = False,
    architecture: str = _OWN,
) -> Path:
    """Package the same code as another release, by default with the version ``later()``.

    On ``failing_hosts`` (host names, or "*" for all), its daemons exit with code 1. Its other commands still work.
    With ``other_proxy``, a comment in the proxy's script differs, so an upgrade replaces the proxies.
    """
    parts, stamp = _built(architecture)
    if other_proxy:
        parts = _with_other_proxy(parts)
    version = version or later()
    signer = SigningKey.generate() if other_key else key()
    naming = binary.identity_files(stamp._replace(version=version), signer)
    if failing_hosts:
        hosts = "|".join(each if each == "*" else shlex.quote(each) for each in failing_hosts)
        first, _, rest = naming[tree.COMMAND].content.partition(b"\n")
        failing = b"\n".join([first, _FAIL.format(hosts=hosts, failure=FAILURE).encode(), rest])
        naming[tree.COMMAND] = naming[tree.COMMAND]._replace(content=failing)
    path = _new_directory() / "orchestr8"
    oldest = upgrades_from or UPGRADES_FROM
    binary.write(path, parts, naming, signer, version=version, commit=stamp.commit, upgrades_from=oldest)
    return path


def released() -> Path:
    """Return a binary with the code of the last release, and with this version's libraries and test key."""
    version, commit, directory = last_release.VERSION, last_release.COMMIT, _new_directory()
    last_release.extract_source(directory)
    (directory / "systemd").rename(directory / "orchestr8/systemd")
    (directory / "orchestr8/version.py").unlink()
    files = (each for each in directory.rglob("*") if each.is_file())
    code = {f"{tree.PACKAGES}/{each.relative_to(directory)}": Entry(each.read_bytes()) for each in files}
    ours, _ = _built(_OWN)
    parts = binary.Parts(_OWN, [ours.archives[0], pack_part(binary.with_bytecode(CACHE, code))], [])
    naming, path = binary.identity_files(binary.Stamp(version, commit, ""), key()), directory / "binary"
    binary.write(path, parts, naming, key(), version=version, commit=commit, upgrades_from=last_release.UPGRADES_FROM)
    return path


def _with_other_proxy(parts: binary.Parts) -> binary.Parts:
    """The script keeps its size, so the archive needs no new headers or bytecode."""
    bundled, own = parts.archives
    comment, newline, rest = SUPERVISOR.partition(b"\n")
    edited = gzip.decompress(own.content).replace(SUPERVISOR, comment.upper() + newline + rest)
    return dataclasses.replace(parts, archives=[bundled, own._replace(content=compressed(edited))])


@cache
def _built(architecture: str) -> tuple[binary.Parts, binary.Stamp]:
    wheel = binary.build_wheel(_new_directory())
    return binary.build_parts(CACHE, wheel, architecture), binary.stamp_of(wheel)


def _new_directory() -> Path:
    directory = Path(tempfile.mkdtemp(prefix="orchestr8-dist-"))
    atexit.register(remove_tree, directory, ignore_errors=True)
    return directory
