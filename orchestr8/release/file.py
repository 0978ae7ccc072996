"""Read, verify, unpack and write the one file that a release is. Blocking.

    #!/bin/sh
    # orchestr8 release: {"version": ...}     the manifest, which has sizes and SHA-256 of stub and archive
    # signature: BASE64                       Ed25519, of the two lines above
    the stub                                  stub.sh, which unpacks the archive and runs what is in it
    the archive                               a tar.gz of the tree

Every later release is read by this one, so the form does not change; the manifest may get more fields.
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

_BEGINNING = b"#!/bin/sh\n# orchestr8 release: "
_HEAD = re.compile(rb"(%s(.+)\n)# signature: ([A-Za-z0-9+/]{85}[AQgw]==)\n" % re.escape(_BEGINNING))
_HEAD_LINES = 3
_CHUNK_BYTES = 1024 * 1024


@dataclass(frozen=True, slots=True)
class Release:
    """Hold a whole file that has been verified. It is in memory, where nobody can change it before it is unpacked."""

    manifest: ReleaseManifest
    content: bytes

    def unpack(self, folder: Path, unpacked: Path | None = None) -> None:
        """Unpack the tree into an empty directory, with the file itself in it. Raises BadRelease and OSError.

        ``unpacked`` is the tree of this release that the program runs from. If it is intact, its files are reused.
        """
        if unpacked is None or not archive.reuse_tree(unpacked, folder, self.manifest.tree_bytes, without=tree.FILE):
            archive.unpack(Tarball(self.content[-self.manifest.archive_bytes :], self.manifest.tree_bytes), folder)
        (folder / tree.FILE).write_bytes(self.content)
        (folder / tree.FILE).chmod(0o755)


def read_manifest(path: Path) -> ReleaseManifest:
    """Return what the file says of itself, unverified. Raises BadRelease and OSError."""
    with path.open("rb") as file:
        return _manifest(_head(file, str(path)), str(path))


def verify(file: BinaryIO, keys: Sequence[bytes], name: str) -> ReleaseManifest:
    """Return the manifest if one of the keys has signed it and every byte of the file is as it says.

    The file is read in pieces, from its beginning; ``name`` is for messages. Raises BadRelease and OSError.
    """
    head = _head(file, name)
    if not is_signed(head[1], base64.b64decode(head[3]), keys):
        trusted = ", ".join(sorted({key_id(key) for key in keys})) or "none"
        raise BadRelease(
            f"{name} has no signature of a trusted key (trusted: {trusted}): if you trust whoever built it, "
            f"put their public key (signing-key.pem) into {HOST_KEYS}/ on every host"
        )
    manifest = _manifest(head, name)
    file.seek(head.end())
    found = (_sha256(file, manifest.stub_bytes), _sha256(file, manifest.archive_bytes), file.read(1))
    if found != (manifest.stub_sha256, manifest.archive_sha256, b""):
        raise BadRelease(f"{name} is not what was signed, it is cut off or changed: copy or download it again")
    return manifest


def load(path: Path, keys: Sequence[bytes]) -> Release:
    """Read the file once and verify what was read. Raises BadRelease and OSError."""
    with path.open("rb") as file:
        content = file.read(MAX_FILE_BYTES + 1)
    return Release(verify(io.BytesIO(content), keys, str(path)), content)


def write(
    path: Path, packed: Tarball, key: SigningKey, *, version: str, commit: str, architecture: str, upgrades_from: str
) -> ReleaseManifest:
    """Write the signed file of a tree. The same arguments give the same bytes."""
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
    signed = _BEGINNING + msgspec.json.encode(manifest) + b"\n"
    head = signed + b"# signature: " + base64.b64encode(key.sign(signed)) + b"\n"
    _manifest(_head(io.BytesIO(head), str(path)), str(path))  # what no host would take is not written
    path.write_bytes(head + stub + packed.content)
    path.chmod(0o755)
    return manifest


def _head(file: BinaryIO, name: str) -> re.Match[bytes]:
    beginning = file.read(MAX_HEAD_BYTES)
    if head := _HEAD.match(beginning):
        return head
    if beginning.startswith(_BEGINNING.replace(b"\n", b"\r\n")):
        raise BadRelease(f"{name} was copied as text, which changed its line ends: copy it again, as binary")
    raise BadRelease(f"{name} is no release of orchestr8: take the executable file `orchestr8`, not the .deb or wheel")


def _manifest(head: re.Match[bytes], name: str) -> ReleaseManifest:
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
