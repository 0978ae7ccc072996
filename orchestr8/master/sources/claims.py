"""Find out whether another source wants an object, so that an object can move between sources without being deleted.

Sources sync in any order, so their stored status may be a commit behind. The answers come from their newest commits.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping

import trio

from orchestr8 import limits
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.sources import record
from orchestr8.master.sources.reader import SourceReader
from orchestr8.master.sources.record import Source, SourceFailure
from orchestr8.store.command import Key


class Claims:
    """The claims of the other sources during one sync. ``readers`` has every source, by ID."""

    def __init__(self, deps: FeatureDeps, source: Source, readers: Mapping[str, SourceReader]) -> None:
        self._deps = deps
        self._source = source
        self._readers = readers
        self._keys: dict[str, set[Key] | None] = {}  # None: the source cannot be read
        self._seconds_left: float = limits.SOURCE_FETCH_SECONDS + limits.SOURCE_RENDER_SECONDS

    async def is_held_by(self, full_name: str, target: ResourceTarget) -> bool:
        """Return whether the source that applied an object still wants it."""
        other = record.read(self._deps.store.view(), record.key_of(*full_name.partition("/")[::2]))
        if other is None or not _lists(other, target):
            return False
        keys = await self._newest_keys(other)
        return keys is None or target.key in keys

    async def has_moved(self, target: ResourceTarget) -> bool:
        """Return whether another source wants an object that this one has dropped. Raises BadRequest if unknown."""
        for other in record.all_sources(self._deps.store.view()):
            await trio.lowlevel.checkpoint()
            reader = self._readers.get(other.id)
            if other.id == self._source.id or reader is None or other.status.stopped or reader.denial("patch", target):
                continue
            is_listed, is_sibling = _lists(other, target), _repository(other) == _repository(self._source)
            if not (is_listed or is_sibling or other.namespace == self._source.namespace):
                continue
            keys = await self._newest_keys(other)
            if keys is None and is_sibling and other.status.commit and not is_listed:
                raise BadRequest(
                    f"{target.kind.kind} {target.name} was not deleted, because it may have moved to another source of "
                    "this repository, which cannot be read: fix or remove that source"
                )
            if is_listed if keys is None else target.key in keys:
                return True
        return False

    async def _newest_keys(self, other: Source) -> set[Key] | None:
        if other.id not in self._keys:
            self._keys[other.id], started = None, trio.current_time()
            with (
                trio.move_on_after(max(0, self._seconds_left)),
                ErrorBoundary("reading another source", None, source=other.full_name),
                contextlib.suppress(SourceFailure, Orchestr8Error),  # the other source's own sync reports it
            ):
                if (reader := self._readers.get(other.id)) is not None:
                    self._keys[other.id] = await reader.newest_keys()
            self._seconds_left -= trio.current_time() - started
        return self._keys[other.id]


def _lists(source: Source, target: ResourceTarget) -> bool:
    """Return whether the source's status lists the object, in any API version."""
    return any(
        each.name == target.name and (each.kind, each.namespace) == (target.kind.kind, target.namespace)
        for each in source.status.objects
    )


def _repository(source: Source) -> str:
    return source.spec.url.rstrip("/").removesuffix(".git").lower()
