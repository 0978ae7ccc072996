"""Records what this node has pulled and when it was last used: only that may be removed again. Pure.

An image that was here before our pull brought it (loaded by hand, built, pulled by an operator) never gets a record, so
nothing here ever removes it. Times are wall seconds: they must outlive a reboot.

An image that came by a pod's pull secret is private: the node gives it only to pods with a Secret that the registry has
accepted for it. The record names such Secrets and has nothing of what they hold.
Source: Kubernetes, "Images", "Ensure image pull credential verification".
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence

import msgspec

from orchestr8.api.cluster.image_settings import ImageSettings
from orchestr8.api.images.names import normalize
from orchestr8.worker.runtime.image_store import DiskUse, Image

TOUCH_SECONDS = 60.0
_SECRETS_MAX = 64  # of one image and repository; the pods of one that is forgotten ask the registry again


class PullRecord(msgspec.Struct, frozen=True, kw_only=True):
    """Records an image that this node pulled. ``names`` are those that it gave the image, ``in_use`` is as seen in the
    last listing."""

    names: tuple[str, ...]
    last_used: float
    in_use: bool = False


class PrivateImage(msgspec.Struct, frozen=True, kw_only=True):
    """Records the Secrets that have opened an image, by its repositories, and when the last one did."""

    pulled_with: Mapping[str, tuple[str, ...]]
    pulled_at: float


class PullRecords(msgspec.Struct, frozen=True, kw_only=True):
    """Records the images that this node has pulled, by their ids."""

    format: int = 1
    images: Mapping[str, PullRecord] = {}
    private: Mapping[str, PrivateImage] = {}

    def admits(self, image: Image, repository: str, secrets: Collection[str]) -> bool:
        """Return whether a pod with these pull secrets may use the image, which it names in this repository."""
        entry = self.private.get(image.id)
        if entry is None:
            return True
        if repository in entry.pulled_with:
            return not set(entry.pulled_with[repository]).isdisjoint(secrets)
        # Podman finds an image by its digest under any name.
        return any(name.startswith((f"{repository}:", f"{repository}@")) for name in image.names)

    def opened_by(self, image: Image, repository: str, secrets: Sequence[str], now: float) -> PullRecords:
        """Note that the registry gave the image for these Secrets. With none, it is every pod's from now on."""
        entry = self.private.get(image.id)
        known = dict(entry.pulled_with) if entry is not None else {}
        earlier = known.pop(repository, ())
        if secrets:
            known[repository] = tuple(dict.fromkeys((*secrets, *earlier)))[:_SECRETS_MAX]
        others = {key: value for key, value in self.private.items() if key != image.id}
        own = {image.id: PrivateImage(pulled_with=known, pulled_at=now)} if known else {}
        return msgspec.structs.replace(self, private=others | own)

    def with_pulled(self, image: Image, name: str, before: Collection[str], now: float) -> PullRecords:
        """Add an image that was pulled. ``before``: ids of the images that were here when the pull began."""
        record = self.images.get(image.id)
        if record is None and image.id in before:
            return self
        names = tuple(dict.fromkeys((*(record.names if record is not None else ()), name)))
        return self._with(image.id, PullRecord(names=names, last_used=now, in_use=record is not None and record.in_use))

    def touched(self, name: str, now: float) -> PullRecords:
        """Note that a pod is about to use the image of this name. Not every such moment is worth a write."""
        for identifier, entry in self.images.items():
            if name in entry.names and now - entry.last_used >= TOUCH_SECONDS:
                return self._with(identifier, msgspec.structs.replace(entry, last_used=now))
        return self

    def after_listing(self, images: Iterable[Image], now: float) -> PullRecords:
        """Drop records whose image is gone. An image in use counts as used now, and one that no longer is, as used
        until now. ``now``: when the listing began."""
        listed = {image.id: image for image in images}
        entries = {}
        for identifier, entry in self.images.items():
            image = listed.get(identifier)
            if image is None and entry.last_used < now:  # a pull that ended later may be missing from the listing
                continue
            if image is not None and image.used != entry.in_use:
                entry = msgspec.structs.replace(entry, in_use=image.used, last_used=max(entry.last_used, now))
            entries[identifier] = entry
        private = {key: entry for key, entry in self.private.items() if key in listed or entry.pulled_at >= now}
        return msgspec.structs.replace(self, images=entries, private=private)

    def wanted_since(self, names: Sequence[str], since: float) -> bool:
        """Return whether a pod was about to use the image of these names then or later."""
        return any(entry.last_used >= since for entry in self.images.values() if set(names) & set(entry.names))

    def _with(self, identifier: str, entry: PullRecord) -> PullRecords:
        return msgspec.structs.replace(self, images={**self.images, identifier: entry})


class RemovableImage(msgspec.Struct, frozen=True, kw_only=True):
    names: tuple[str, ...]
    size_bytes: int
    why: str


def images_to_remove(
    ledger: PullRecords,
    images: Sequence[Image],
    settings: ImageSettings,
    disk: DiskUse,
    now: float,
    needed_bytes: int = 0,
) -> tuple[list[RemovableImage], int]:
    """Return the images to remove, longest unused first, and how many bytes are then still missing to the low
    threshold, or of ``needed_bytes``.

    Sizes count shared layers as well: look at the disk again when it is done.
    """
    removable: list[RemovableImage] = []
    wanted_bytes = max(_wanted_bytes(settings, disk), needed_bytes)
    recorded = [(ledger.images[image.id], image) for image in images if image.id in ledger.images]
    for entry, image in sorted(recorded, key=lambda pair: (pair[0].last_used, pair[1].id)):
        unused_seconds = now - entry.last_used
        if image.used or not _only_ours(image, entry) or unused_seconds < settings.minimum_age_seconds:
            continue
        if 0 < settings.maximum_unused_seconds <= unused_seconds:
            removable.append(RemovableImage(names=entry.names, size_bytes=image.size_bytes, why="unused for too long"))
            wanted_bytes -= image.size_bytes
        elif wanted_bytes > 0:
            removable.append(RemovableImage(names=entry.names, size_bytes=image.size_bytes, why="the disk is too full"))
            wanted_bytes -= image.size_bytes
    return removable, max(0, wanted_bytes)


def dump(ledger: PullRecords) -> bytes:
    return msgspec.json.encode(ledger)


def load(data: bytes | None) -> PullRecords:
    """Read the records. An unreadable file forgets who pulled what: then nothing of that is ever removed."""
    try:
        return _with_normalized_names(msgspec.json.decode(data or b"{}", type=PullRecords))
    except (msgspec.DecodeError, msgspec.ValidationError):
        return PullRecords()


def _with_normalized_names(records: PullRecords) -> PullRecords:
    """Respell the names of earlier releases. Otherwise their images would never be removed, and a private image would
    no longer be recognized as private."""
    images = {
        key: msgspec.structs.replace(entry, names=tuple(dict.fromkeys(map(normalize, entry.names))))
        for key, entry in records.images.items()
    }
    private = {}
    for key, entry in records.private.items():
        pulled_with: dict[str, tuple[str, ...]] = {}
        for repository, secrets in entry.pulled_with.items():
            name = normalize(repository)
            pulled_with[name] = tuple(dict.fromkeys((*pulled_with.get(name, ()), *secrets)))
        private[key] = msgspec.structs.replace(entry, pulled_with=pulled_with)
    return msgspec.structs.replace(records, images=images, private=private)


def _wanted_bytes(settings: ImageSettings, disk: DiskUse) -> int:
    if disk.used_bytes * 100 <= disk.capacity_bytes * settings.high_threshold_percent:
        return 0
    return disk.used_bytes - disk.capacity_bytes * settings.low_threshold_percent // 100


def _only_ours(image: Image, entry: PullRecord) -> bool:
    """Return whether nobody else gave the image a name that would be lost."""
    return all(name in entry.names for name in image.names if "@" not in name)
