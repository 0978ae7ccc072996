"""Records which images this node pulled and when they were last used. Only those images may be removed. Pure.

An image that was already present before the pull (loaded, built or pulled by an operator) gets no record and is never
removed. Timestamps are wall-clock seconds because they must survive a reboot.

An image that was pulled with a pod's pull secret is private: only pods with a Secret that the registry has accepted for
it may use it. The record identifies those Secrets but does not contain their data. Source: Kubernetes, "Images",
"Ensure image pull credential verification".
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence

import msgspec

from orchestr8.api.cluster.image_settings import ImageSettings
from orchestr8.api.images.names import normalize
from orchestr8.worker.runtime.image_store import DiskUse, Image

TOUCH_SECONDS = 60.0
_SECRETS_MAX = 64  # per image and repository; pods whose Secret was dropped authenticate again


class PullRecord(msgspec.Struct, frozen=True, kw_only=True):
    """An image that this node pulled. ``names`` are the names it was pulled as; ``in_use`` is from the last listing."""

    names: tuple[str, ...]
    last_used: float
    in_use: bool = False


class PrivateImage(msgspec.Struct, frozen=True, kw_only=True):
    """The Secrets that were accepted for an image, by repository, and the time of the last such pull."""

    pulled_with: Mapping[str, tuple[str, ...]]
    pulled_at: float


class PullRecords(msgspec.Struct, frozen=True, kw_only=True):
    """The images that this node has pulled, by image ID."""

    format: int = 1
    images: Mapping[str, PullRecord] = {}
    private: Mapping[str, PrivateImage] = {}

    def admits(self, image: Image, repository: str, secrets: Collection[str]) -> bool:
        """Return whether a pod with these pull secrets may use the image under this repository name."""
        entry = self.private.get(image.id)
        if entry is None:
            return True
        if repository in entry.pulled_with:
            return not set(entry.pulled_with[repository]).isdisjoint(secrets)
        # Podman resolves a digest under any repository name.
        return any(name.startswith((f"{repository}:", f"{repository}@")) for name in image.names)

    def opened_by(self, image: Image, repository: str, secrets: Sequence[str], now: float) -> PullRecords:
        """Record that the registry accepted these Secrets for the image. With no Secrets, the image becomes public."""
        entry = self.private.get(image.id)
        known = dict(entry.pulled_with) if entry is not None else {}
        earlier = known.pop(repository, ())
        if secrets:
            known[repository] = tuple(dict.fromkeys((*secrets, *earlier)))[:_SECRETS_MAX]
        others = {key: value for key, value in self.private.items() if key != image.id}
        own = {image.id: PrivateImage(pulled_with=known, pulled_at=now)} if known else {}
        return msgspec.structs.replace(self, private=others | own)

    def with_pulled(self, image: Image, name: str, before: Collection[str], now: float) -> PullRecords:
        """Add a pulled image. ``before`` holds the IDs of the images that were present when the pull started."""
        record = self.images.get(image.id)
        if record is None and image.id in before:
            return self
        names = tuple(dict.fromkeys((*(record.names if record is not None else ()), name)))
        return self._with_record(
            image.id, PullRecord(names=names, last_used=now, in_use=record is not None and record.in_use)
        )

    def touched(self, name: str, now: float) -> PullRecords:
        """Record that a pod is about to use the named image. Updates are rate-limited to avoid frequent writes."""
        for identifier, entry in self.images.items():
            if name in entry.names and now - entry.last_used >= TOUCH_SECONDS:
                return self._with_record(identifier, msgspec.structs.replace(entry, last_used=now))
        return self

    def after_listing(self, images: Iterable[Image], now: float) -> PullRecords:
        """Update the records from an image listing that started at ``now``.

        Records of missing images are dropped. An image that came into or went out of use counts as last used now.
        """
        listed = {image.id: image for image in images}
        entries = {}
        for identifier, entry in self.images.items():
            image = listed.get(identifier)
            if image is None and entry.last_used < now:  # a more recent pull may not be in the listing yet
                continue
            if image is not None and image.used != entry.in_use:
                entry = msgspec.structs.replace(entry, in_use=image.used, last_used=max(entry.last_used, now))
            entries[identifier] = entry
        private = {key: entry for key, entry in self.private.items() if key in listed or entry.pulled_at >= now}
        return msgspec.structs.replace(self, images=entries, private=private)

    def wanted_since(self, names: Sequence[str], since: float) -> bool:
        """Return whether a pod has requested an image with one of these names after the given time.

        The time itself does not count, because ``after_listing`` assigns it to an image that has gone out of use.
        """
        return any(entry.last_used > since for entry in self.images.values() if set(names) & set(entry.names))

    def _with_record(self, identifier: str, entry: PullRecord) -> PullRecords:
        return msgspec.structs.replace(self, images={**self.images, identifier: entry})


class RemovableImage(msgspec.Struct, frozen=True, kw_only=True):
    names: tuple[str, ...]
    size_bytes: int
    why: str


def images_to_remove(
    records: PullRecords,
    images: Sequence[Image],
    settings: ImageSettings,
    disk: DiskUse,
    now: float,
    needed_bytes: int = 0,
) -> tuple[list[RemovableImage], int]:
    """Return the images to remove, least recently used first, and the bytes that must still be freed afterwards.

    The target is the low threshold or ``needed_bytes``. Sizes include shared layers, so measure the disk again after
    removing the images.
    """
    removable: list[RemovableImage] = []
    wanted_bytes = max(_bytes_over_threshold(settings, disk), needed_bytes)
    recorded = [(records.images[image.id], image) for image in images if image.id in records.images]
    for entry, image in sorted(recorded, key=lambda pair: (pair[0].last_used, pair[1].id)):
        unused_seconds = now - entry.last_used
        if image.used or not _has_only_pulled_names(image, entry) or unused_seconds < settings.minimum_age_seconds:
            continue
        if 0 < settings.maximum_unused_seconds <= unused_seconds:
            removable.append(RemovableImage(names=entry.names, size_bytes=image.size_bytes, why="unused for too long"))
            wanted_bytes -= image.size_bytes
        elif wanted_bytes > 0:
            removable.append(RemovableImage(names=entry.names, size_bytes=image.size_bytes, why="the disk is too full"))
            wanted_bytes -= image.size_bytes
    return removable, max(0, wanted_bytes)


def dump(records: PullRecords) -> bytes:
    return msgspec.json.encode(records)


def load(data: bytes | None) -> PullRecords:
    """Decode the records. If the file is unreadable they are lost, and those images are never removed."""
    try:
        return _with_normalized_names(msgspec.json.decode(data or b"{}", type=PullRecords))
    except (msgspec.DecodeError, msgspec.ValidationError):
        return PullRecords()


def _with_normalized_names(records: PullRecords) -> PullRecords:
    """Normalise the names that earlier releases saved.

    Otherwise their images would never be removed, and private images would no longer be recognised as private.
    """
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


def _bytes_over_threshold(settings: ImageSettings, disk: DiskUse) -> int:
    if disk.used_bytes * 100 <= disk.capacity_bytes * settings.high_threshold_percent:
        return 0
    return disk.used_bytes - disk.capacity_bytes * settings.low_threshold_percent // 100


def _has_only_pulled_names(image: Image, entry: PullRecord) -> bool:
    """Return whether this node pulled all of the image's names, so that removing it loses no operator's tag."""
    return all(name in entry.names for name in image.names if "@" not in name)
