"""Reads, copies and exports the layers in Podman's storage directory, which is faster than having Podman do so.

Podman moves an image between stores only as an archive, which writes and hashes every byte several times.
Hard links would be faster than a copy, but containers would see the link counts, and cron and gzip reject such files.

Source: ``layers.go`` and ``drivers/overlay`` of containers/storage 1.43 to 1.57; tar-split's storage format.
"""

from __future__ import annotations

import base64
import contextlib
import dataclasses
import errno
import functools
import glob
import gzip
import hashlib
import os
import re
import shutil
import stat
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import trio

from orchestr8 import limits
from orchestr8.util.async_programs import run_program
from orchestr8.util.confinement import ConfinedDirectory, read_regular_file
from orchestr8.util.descriptors import closing_fd
from orchestr8.util.trees import remove_tree

_LAYERS = "overlay-layers/layers.json"
_HEADERS = ".tar-split.gz"
_FILE_CONTENT = 1
_CHUNK_BYTES = 256 * 1024
_MOUNT_PROGRAM = "overlay/.has-mount-program"
_COPIED_FIELDS = {"id", "parent", "created", "diff-digest", "diff-size", "uidset", "gidset"}
_IGNORED_FIELDS = {"compressed-diff-digest", "compressed-size", "compression"}
_ID = re.compile("[0-9a-f]{64}")
_LINK = re.compile("[A-Z0-9]{26}")

_INDEX_BYTES = 8 * limits.MIB
_CONFIGURATION_PREFIX = "=" + base64.b64encode(b"sha256").decode()

_Record = dict[str, Any]


class UnknownLayout(Exception):
    """Raised if a store keeps an image in a way that only Podman can read."""


class _TarPart(msgspec.Struct, frozen=True):
    """A line of a layer's headers: either bytes of its tar, or the name of the file whose content comes next."""

    type: int
    name: str = ""
    name_raw: bytes = b""
    size: int = 0
    payload: bytes | None = None


@dataclasses.dataclass(frozen=True, slots=True)
class _Layer:
    """A layer's record, and the short name by which the layers above it refer to it."""

    record: _Record
    link: str

    @property
    def id(self) -> str:
        return str(self.record["id"])


def configuration_name(image_id: str) -> str:
    """Return the name of the file in an image's directory that holds its configuration."""
    return "=" + base64.b64encode(f"sha256:{image_id}".encode()).decode()


def manifest_digests(store: Path, image_id: str) -> set[str]:
    """Return every digest in an image's manifests. Blocking. Raises OSError.

    The text is searched, because a manifest with duplicate keys would mean something else to another JSON parser.
    """
    digests: set[str] = set()
    for path in store.glob(f"*-images/{glob.escape(image_id)}/*"):
        if not path.name.startswith(_CONFIGURATION_PREFIX):
            text = re.sub(r"\\u([0-9a-fA-F]{4})", lambda match: chr(int(match[1], 16)), path.read_text("latin-1"))
            digests.update(re.findall("sha256:[0-9a-f]{64}", text))
    return digests


def image_layer_digests(store: Path, image_id: str) -> list[str]:
    """Return the digests of the layers that an image really has, whatever its configuration says. Blocking."""
    with contextlib.suppress(UnknownLayout, OSError):
        return [each.record["diff-digest"] for each in _image_layers(store, image_id)]
    return []


def read_configuration(store: Path, image_id: str) -> bytes:
    """Return an image's configuration as it was built or pulled. Blocking. Raises OSError."""
    for path in store.glob(f"*-images/{glob.escape(image_id)}/{glob.escape(configuration_name(image_id))}"):
        return path.read_bytes()
    raise FileNotFoundError(errno.ENOENT, f"podman did not store the configuration of image {image_id[:12]}")


def export_layer(store: Path, digest: str, blobs: Path) -> None:
    """Rebuild the tar of a layer from its files and stored headers. Blocking. Raises UnknownLayout and OSError.

    The tar is added to a directory of blobs if it is missing there, and only if it has this digest.
    """
    if not _ID.fullmatch(name := digest.removeprefix("sha256:")):
        raise UnknownLayout(f"{digest!r} is not a SHA-256 digest")
    if (archive := blobs / name).exists():
        return
    layer_ids = {each.get("diff-digest"): key for key, each in _read_index(store / _LAYERS).items()}
    if (layer_id := layer_ids.get(digest)) is None:
        raise UnknownLayout("the layer is not in the overlay store")
    partial, hasher = archive.with_suffix(".part"), hashlib.sha256()
    try:
        with partial.open("xb") as output:
            for data in _read_layer(store, layer_id):
                hasher.update(data)
                output.write(data)
        if hasher.hexdigest() != name:
            raise UnknownLayout(f"the files of layer {layer_id[:12]} do not match its digest")
        partial.replace(archive)
    except (msgspec.DecodeError, EOFError, zlib.error) as error:
        raise UnknownLayout(f"the headers of layer {layer_id[:12]} are invalid: {error}") from error
    finally:
        partial.unlink(missing_ok=True)


def incomplete_layers(store: Path) -> set[str]:
    """Return names for the layers that Podman is unpacking, or none if the store cannot be read. This call blocks.

    Since 5.8, Podman unpacks a layer in a temporary directory, and records it only afterwards.
    """
    try:
        flagged = {key for key, each in _read_index(store / _LAYERS).items() if each.get("flags", {}).get("incomplete")}
        return flagged | {each.name for each in store.glob("overlay/tempdirs/temp-dir-*")}
    except (OSError, UnknownLayout):
        return set()


def layer_digests(store: Path) -> set[str]:
    """Return the digests by which Podman recognizes its layers, or nothing if they cannot be read. Blocking."""
    digests: set[str] = set()
    for index in store.glob("*-layers/layers.json"):
        with contextlib.suppress(OSError, UnknownLayout):
            complete = (each for each in _read_index(index).values() if not each.get("flags"))
            digests |= {each.get(key, "") for each in complete for key in ("diff-digest", "compressed-diff-digest")}
    return digests - {""}


async def copy_layers(source: Path, image_id: str, target: Path, incoming: Path) -> None:
    """Copy an image's layers to a store that no Podman is using. Raises UnknownLayout and OSError.

    Podman may be using the source. The target gets all of the layers or none, and the image itself is not added.
    Nothing below the target's parent is trusted, so the copy is prepared in ``incoming``, which must be outside it.
    """
    layers = await trio.to_thread.run_sync(_image_layers, source, image_id)
    present = await trio.to_thread.run_sync(_prepare_target, target, incoming)
    try:
        if missing := [f"{each.id}/diff" for each in layers if each.id not in present]:
            command = ["cp", "--archive", "--preserve=xattr", "--reflink=auto", "--parents", *missing, str(incoming)]
            (await run_program(command, seconds=limits.IMAGE_UNPACK_SECONDS, cwd=source / "overlay")).check()
        # Podman marks a layer before it deletes the first file, and gives a recreated layer a new time and link.
        if await trio.to_thread.run_sync(_image_layers, source, image_id) != layers:
            raise UnknownLayout("the image changed during the copy")
        await trio.to_thread.run_sync(_add_layers, source, layers, target, incoming)
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(remove_tree, incoming)


def _read_layer(store: Path, layer_id: str) -> Iterator[bytes]:
    with (
        gzip.open(store / "overlay-layers" / f"{layer_id}{_HEADERS}") as headers,
        ConfinedDirectory(store / "overlay" / layer_id / "diff") as files,
    ):
        for part in map(msgspec.json.Decoder(_TarPart).decode, headers):
            if part.type != _FILE_CONTENT:
                yield part.payload or b""
            elif part.size:
                with closing_fd(files.open(part.name or os.fsdecode(part.name_raw), as_root=True)) as handle:
                    if not stat.S_ISREG(os.fstat(handle).st_mode):
                        raise UnknownLayout(f"{part.name!r} in layer {layer_id[:12]} is not a regular file")
                    with Path(f"/proc/self/fd/{handle}").open("rb", buffering=0) as file:
                        yield from iter(functools.partial(file.read, _CHUNK_BYTES), b"")


def _read_index(path: Path) -> dict[str, _Record]:
    return _parse_index(path.read_bytes())


def _read_untrusted_index(store: Path) -> dict[str, _Record]:
    try:
        return _parse_index(read_regular_file(store.parent, f"{store.name}/{_LAYERS}", _INDEX_BYTES))
    except FileNotFoundError:
        return {}


def _parse_index(data: bytes) -> dict[str, _Record]:
    try:
        records = msgspec.json.decode(data, type=list[_Record] | None)
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        raise UnknownLayout(f"the store's index is invalid: {error}") from error
    return {str(each.get("id")): each for each in records or ()}


def _read_link(store: Path, layer_id: str) -> str:
    link = read_regular_file(store.parent, f"{store.name}/overlay/{layer_id}/link", 100).decode(errors="replace")
    if not (_ID.fullmatch(layer_id) and _LINK.fullmatch(link)):
        raise UnknownLayout(f"layer {layer_id[:12]} has an unusual name")
    return link


def _image_layers(store: Path, image_id: str) -> list[_Layer]:
    """Return an image's layers, from the lowest to the highest."""
    if (store / _MOUNT_PROGRAM).exists() and (store / _MOUNT_PROGRAM).read_text().strip() != "false":
        raise UnknownLayout("a mount program, such as fuse-overlayfs, records deleted files and owners differently")
    if (image := _read_index(store / "overlay-images/images.json").get(image_id)) is None:
        raise UnknownLayout("the image is not in the overlay store")
    records, layers = _read_index(store / _LAYERS), list[_Layer]()
    layer_id = image.get("layer")
    while layer_id:
        record = records.pop(layer_id, {})
        if "diff-digest" not in record or record.keys() - _COPIED_FIELDS - _IGNORED_FIELDS:
            raise UnknownLayout(f"layer {layer_id[:12]} is incomplete, partly pulled or mapped to other users")
        copied = {key: value for key, value in record.items() if key in _COPIED_FIELDS}
        layers.insert(0, _Layer(copied, _read_link(store.resolve(), layer_id)))
        layer_id = record.get("parent")
    return layers


def _prepare_target(store: Path, incoming: Path) -> dict[str, _Record]:
    """Create the store's directories, which must not be links that lead outside. Return its complete layers."""
    store.parent.mkdir(exist_ok=True)
    with ConfinedDirectory(store.parent) as parent:
        for name in ("overlay/l", "overlay-layers"):
            os.close(parent.open_or_create(f"{store.name}/{name}", 0o700))
    remove_tree(incoming)
    incoming.mkdir(mode=0o700)
    return {layer_id: each for layer_id, each in _read_untrusted_index(store).items() if not each.get("flags")}


def _add_layers(source: Path, layers: list[_Layer], target: Path, incoming: Path) -> None:
    """Move the copies into the store. The index comes last, because Podman ignores the directories that it lacks."""
    records, lower = _read_untrusted_index(target), list[str]()
    for layer in layers:
        is_copied = (directory := incoming / layer.id).exists()
        link = layer.link if is_copied else _read_link(target, layer.id)
        if is_copied:
            headers = layer.id + _HEADERS
            for name in ("work", "merged", *(() if lower else ("empty",))):
                (directory / name).mkdir(mode=0o700)
            (directory / "link").write_text(link)
            if lower:
                (directory / "lower").write_text(":".join(lower))
                _mark_opaque_directories(directory / "diff")
            (incoming / link).symlink_to(f"../{layer.id}/diff")
            shutil.copyfile(source / "overlay-layers" / headers, incoming / headers)
            for name, place in ((layer.id, "overlay"), (link, "overlay/l"), (headers, "overlay-layers")):
                _move_into(target, f"{place}/{name}", incoming / name)
            records[layer.id] = layer.record
        lower.insert(0, f"l/{link}")
    # Without the first file, Podman searches every layer for signs of a mount program.
    for path, data in ((_MOUNT_PROGRAM, b"false"), (_LAYERS, msgspec.json.encode([*records.values()]))):
        (incoming / "next").write_bytes(data)
        _move_into(target, path, incoming / "next")


def _move_into(store: Path, path: str, file: Path) -> None:
    place, _, name = path.rpartition("/")
    with ConfinedDirectory(store.parent) as parent:
        descriptor = parent.open(f"{store.name}/{place}")
    with closing_fd(descriptor):
        target = Path(f"/proc/self/fd/{descriptor}", name)
        if stat.S_ISDIR(file.lstat().st_mode):
            remove_tree(target)
        file.replace(target)


def _mark_opaque_directories(layer: Path) -> None:
    """Repeat the mark of each directory that replaces a lower one, in the form that a user namespace can read."""
    with ConfinedDirectory(layer) as tree:
        for entry in (each for each in tree.walk() if each.is_directory):
            path = f"/proc/self/fd/{entry.parent}/{entry.name}"
            if "trusted.overlay.opaque" in os.listxattr(path):
                os.setxattr(path, "user.overlay.opaque", os.getxattr(path, "trusted.overlay.opaque"))
