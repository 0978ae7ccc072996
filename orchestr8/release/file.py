"""Reads, verifies, unpacks and writes the release binary, a self-extracting shell archive. Blocking.

    #!/bin/sh
    # orchestr8 release: {"version": ...}     the manifest, with the sizes and SHA-256 of the stub and archive
    # signature: BASE64                       Ed25519 signature of the two lines above
    the stub                                  stub.sh, which unpacks the archive and runs the program in it
    the archive                               a tar.gz of the tree

This version must be able to read every later release, so the format must not change. The manifest may gain fields.
"""

from __future__ import annotations

import base64
import hashlib
import io
import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

import msgspec

from orchestr8.release import archive, tree
from orchestr8.release.archive import Tarball
from orchestr8.release.keys import HOST_KEYS, SigningKey, is_signed, key_id
from orchestr8.release.manifest import MAX_ARCHIVE_BYTES, MAX_STUB_BYTES, BadRelease, ReleaseManifest

MAX_HEAD_BYTES = 4096
MAX_FILE_BYTES = MAX_HEAD_BYTES + MAX_STUB_BYTES + MAX_ARCHIVE_BYTES

_PREFIX = b"#!/bin/sh\n# orchestr8 release: "
_HEAD = re.compile(rb"(%s(.+)\n)# signature: ([A-Za-z0-9+/]{85}[AQgw]==)\n" % re.escape(_PREFIX))
_HEAD_LINES = 3
_CHUNK_BYTES = 1024 * 1024


@dataclass(frozen=True, slots=True)
class Release:
    """A verified release. It is held in memory, so that it cannot be modified between verification and unpacking."""

    manifest: ReleaseManifest
    content: bytes

    def unpack(self, directory: Path, unpacked: Path | None = None) -> None:
        """Unpack the tree into an empty directory, and add the release file itself. Raises BadRelease or OSError.

        ``unpacked`` is an existing tree of this release that the program is running from. Its files are reused if it is
        intact.
        """
        if unpacked is None or not archive.reuse_tree(unpacked, directory, self.manifest.tree_bytes, without=tree.FILE):
            archive.unpack(Tarball(self.content[-self.manifest.archive_bytes :], self.manifest.tree_bytes), directory)
        (directory / tree.FILE).write_bytes(self.content)
        (directory / tree.FILE).chmod(0o755)


def read_manifest(path: Path, origin: str = "") -> ReleaseManifest:
    """Return the file's manifest without verifying it. Raises BadRelease, which names ``origin``, or OSError."""
    with path.open("rb") as file:
        return _parse_manifest(_read_head(file, origin or str(path)), origin or str(path))


def verify(file: BinaryIO, keys: Sequence[bytes], name: str) -> ReleaseManifest:
    """Return the manifest if one of the keys signed it and the whole file matches it.

    The file is read in chunks from its start. ``name`` is used in messages. Raises BadRelease or OSError.
    """
    head = _read_head(file, name)
    if not is_signed(head[1], base64.b64decode(head[3]), keys):
        trusted = ", ".join(sorted({key_id(key) for key in keys})) or "none"
        raise BadRelease(
            f"{name} is not signed by a trusted key (trusted: {trusted}): if you trust its publisher, put their "
            f"public key (signing-key.pem) into {HOST_KEYS}/ on every host"
        )
    manifest = _parse_manifest(head, name)
    file.seek(head.end())
    found = (_sha256(file, manifest.stub_bytes), _sha256(file, manifest.archive_bytes), file.read(1))
    if found != (manifest.stub_sha256, manifest.archive_sha256, b""):
        raise BadRelease(
            f"{name} does not match its signature, so it was truncated or modified: copy or download it again"
        )
    return manifest


def load(path: Path, keys: Sequence[bytes]) -> Release:
    """Read the file into memory and verify that copy. Raises BadRelease or OSError."""
    with path.open("rb") as file:
        content = file.read(MAX_FILE_BYTES + 1)
    return Release(verify(io.BytesIO(content), keys, str(path)), content)


def write(
    path: Path, packed: Tarball, key: SigningKey, *, version: str, commit: str, architecture: str, upgrades_from: str
) -> ReleaseManifest:
    """Write the signed release file of a tree. The output is reproducible."""
    archive_sha256 = hashlib.sha256(packed.content).hexdigest()
    template = Path(__file__).with_name("stub.sh").read_text()
    values = {
        "VERSION": version,
        "ARCHITECTURE": architecture,
        "SHA256": archive_sha256,
        "NAME": f"{version}-{archive_sha256[:12]}",
        "FIRST_LINE": str(_HEAD_LINES + template.count("\n") + 1),
    }
    stub = re.sub(r"@([A-Z0-9_]+)@", lambda found: values[found[1]], template).encode()
    manifest = ReleaseManifest(
        version=version,
        commit=commit,
        architecture=architecture,
        upgrades_from=upgrades_from,
        stub_bytes=len(stub),
        stub_sha256=hashlib.sha256(stub).hexdigest(),
        archive_bytes=len(packed.content),
        archive_sha256=archive_sha256,
        tree_bytes=packed.tree_bytes,
    )
    signed = _PREFIX + msgspec.json.encode(manifest) + b"\n"
    head = signed + b"# signature: " + base64.b64encode(key.sign(signed)) + b"\n"
    _parse_manifest(_read_head(io.BytesIO(head), str(path)), str(path))  # do not write a file that hosts would reject
    path.write_bytes(head + stub + packed.content)
    path.chmod(0o755)
    return manifest


def _read_head(file: BinaryIO, name: str) -> re.Match[bytes]:
    first_bytes = file.read(MAX_HEAD_BYTES)
    if head := _HEAD.match(first_bytes):
        return head
    if first_bytes.startswith(_PREFIX.replace(b"\n", b"\r\n")):
        raise BadRelease(f"{name} was copied as text, which changed its line endings: copy it again, as binary")
    raise BadRelease(f"{name} is not an orchestr8 binary: use the executable file `orchestr8`, not the .deb or wheel")


def _parse_manifest(head: re.Match[bytes], name: str) -> ReleaseManifest:
    try:
        return msgspec.json.decode(head[2], type=ReleaseManifest)
    except (ValueError, msgspec.DecodeError, RecursionError) as error:
        raise BadRelease(f"the manifest of {name} cannot be used ({error}): copy or download it again") from error


def _sha256(file: BinaryIO, size_bytes: int) -> str:
    digest = hashlib.sha256()
    while size_bytes and (chunk := file.read(min(size_bytes, _CHUNK_BYTES))):
        digest.update(chunk)
        size_bytes -= len(chunk)
    return digest.hexdigest()
