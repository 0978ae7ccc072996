"""The currently served kinds: all built-in kinds, and custom kinds whose definitions are established.

A definition is converted to kinds once per change. ``ServedKinds`` is a snapshot of the whole list. It remains the same
object until a definition changes, so it can be the cache key for derived data (discovery, OpenAPI).
"""

from __future__ import annotations

from orchestr8.api import kinds
from orchestr8.api.custom.definition import CustomResourceDefinition
from orchestr8.api.custom.kind import CustomKind, kinds_of
from orchestr8.api.machinery.conditions import has_condition
from orchestr8.api.machinery.kind import Kind
from orchestr8.store.stored import StoredObject
from orchestr8.store.view import View

_DEFINITION = CustomResourceDefinition.__name__


class ServedKinds:
    """All served kinds. ``custom`` is sorted by group, then by version preference."""

    def __init__(self, custom: tuple[CustomKind, ...]) -> None:
        self.custom = custom
        self.kinds: tuple[Kind, ...] = (*kinds.SERVED, *custom)


class KindCatalog:
    """Cache for listing the served kinds and finding them by path."""

    def __init__(self) -> None:
        self._by_definition: dict[str, tuple[int, tuple[CustomKind, ...]]] = {}
        self._revisions: tuple[int, ...] = ()
        self._served = ServedKinds(())

    def find(self, view: View, group: str, version: str, plural: str) -> Kind | None:
        """Return the kind that is served at this path, or None."""
        built_in = kinds.by_resource(group, version, plural)
        if built_in is not None or "." not in group:
            return built_in
        stored = view.stored(_DEFINITION, "", f"{plural}.{group}")
        customs = self._custom_kinds(stored) if stored is not None else ()
        return next((kind for kind in customs if kind.version == version), None)

    def served(self, view: View) -> ServedKinds:
        definitions = view.stored_list(_DEFINITION)
        revisions = tuple(stored.revision for stored in definitions)
        if revisions != self._revisions:
            custom = [kind for stored in definitions for kind in self._custom_kinds(stored)]
            self._served = ServedKinds(tuple(sorted(custom, key=lambda kind: kind.group)))
            self._revisions = revisions
            names = {stored.name for stored in definitions}
            self._by_definition = {name: cached for name, cached in self._by_definition.items() if name in names}
        return self._served

    def _custom_kinds(self, stored: StoredObject) -> tuple[CustomKind, ...]:
        revision, custom = self._by_definition.get(stored.name, (0, ()))
        if revision != stored.revision:
            definition = stored.obj
            assert isinstance(definition, CustomResourceDefinition)
            custom = tuple(kinds_of(definition)) if has_condition(definition, "Established") else ()
            self._by_definition[stored.name] = stored.revision, custom
        return custom
