"""Select the objects for a list, watch or deletecollection, and wait for the requested revision."""

from __future__ import annotations

import sys
from bisect import bisect_right
from dataclasses import dataclass

import trio

from orchestr8.api import kinds
from orchestr8.api.machinery import selectors
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.machinery.selectors import FieldTerm, Selector
from orchestr8.api.meta import Object
from orchestr8.errors import BadRequest, Expired
from orchestr8.master.apiserver.authorization import LEASE_NAMESPACE
from orchestr8.master.apiserver.deps import ApiDeps, ApiStore
from orchestr8.master.apiserver.messages import Query
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.apiserver.verbs.node_leases import list_leases
from orchestr8.master.apiserver.versions.conversion import to_requested_version
from orchestr8.master.apiserver.versions.local_conversion import has_conversion_webhook
from orchestr8.store.command import Key
from orchestr8.store.stored import StoredObject
from orchestr8.store.view import View

START_POSITION = ("", "")  # sorts before every (namespace, name)
_BATCH_OBJECTS = 500  # objects to check before yielding to other tasks


@dataclass(frozen=True, slots=True)
class ObjectSelection:
    """The selectors of one request."""

    kind: Kind
    namespace: str | None
    labels: Selector
    fields: tuple[FieldTerm, ...]

    @property
    def selects_all(self) -> bool:
        """Return whether the request has no selectors."""
        return not self.fields and not self.labels.requirements

    @property
    def covers_node_leases(self) -> bool:
        return self.kind.name == "Lease" and self.namespace in (None, LEASE_NAMESPACE)

    def required_value(self, field: str) -> str:
        """Return the value that the field selector requires for ``field``, or ""."""
        return next((term.value for term in self.fields if term.field == field and not term.negated), "")

    @property
    def watch_key(self) -> Key:
        """Return the key whose changes may affect the request."""
        name = self.required_value("metadata.name") if self.namespace is not None or not self.kind.namespaced else ""
        return Key(self.kind.name, self.namespace or "", name)

    def covers(self, key: Key) -> bool:
        """Return whether an object with this key could be selected."""
        return key.kind == self.kind.name and self.namespace in (None, key.namespace)

    def matches(self, obj: Object) -> bool:
        if self.namespace is not None and obj.metadata.namespace != self.namespace:
            return False
        return self.matches_content(obj)

    def matches_content(self, obj: Object) -> bool:
        return self.labels.matches(obj.metadata.labels) and (
            not self.fields or kinds.matches_field_selector(self.kind, obj, self.fields)
        )

    async def select(self, deps: ApiDeps, view: View, *, with_computed: bool = False) -> list[StoredObject]:
        """Return all selected objects; see ``page``."""
        selected, _ = await self.page(deps, view, START_POSITION, sys.maxsize, with_computed=with_computed)
        return selected

    async def page(
        self, deps: ApiDeps, view: View, after: tuple[str, str], limit: int, *, with_computed: bool = True
    ) -> tuple[list[StoredObject], int]:
        """Return the first ``limit`` selected objects after ``after``, as stored, and the number of remaining objects.

        Objects are sorted by (namespace, name), which is also the form of ``after``. With selectors the search stops
        early, so the number only indicates whether any remain. ``with_computed`` includes the Leases of nodes.

        ``view`` is only used before the first await. Other tasks may run during a long search, but the result is still
        a consistent snapshot, because objects are immutable. Raises HttpError if a conversion webhook fails.
        """
        computed = list_leases(deps, view) if with_computed and self.covers_node_leases else []
        if self.selects_all and not computed:
            return view.stored_page(self.kind.name, self.namespace, after, limit)
        candidates = self._candidates(view)
        if computed:
            candidates = sorted((*candidates, *computed), key=_position)
        candidates = candidates[bisect_right(candidates, after, key=_position) :]
        if self._needs_conversion:
            candidates = await to_requested_version(deps, self.kind, candidates)
        selected: list[StoredObject] = []
        for start in range(0, len(candidates), _BATCH_OBJECTS):
            if start:
                await trio.lowlevel.checkpoint()
            selected += [each for each in candidates[start : start + _BATCH_OBJECTS] if self.matches_content(each.obj)]
            if len(selected) > limit and not self.selects_all:
                break
        return selected[:limit], max(0, len(selected) - limit)

    @property
    def _needs_conversion(self) -> bool:
        """Return whether the selectors use fields or labels that a conversion webhook may change."""
        fields = {term.field for term in self.fields} - {"metadata.name", "metadata.namespace"}
        return has_conversion_webhook(self.kind) and bool(fields or self.labels.requirements)

    def _can_use_label_index(self) -> bool:
        """Return whether the selector requires an exact label value, so that the label index can be used."""
        return any(each.operator == "In" and len(each.values) == 1 for each in self.labels.requirements)

    def _candidates(self, view: View) -> list[StoredObject]:
        kind, name = self.kind.name, self.required_value("metadata.name")
        if name and (self.namespace is not None or not self.kind.namespaced):
            stored = view.stored(kind, self.namespace or "", name)
            return [stored] if stored is not None else []
        if kind == "Pod" and (node := self.required_value("spec.nodeName")):
            return [each for each in view.stored_pods_on(node) if self.namespace in (None, each.namespace)]
        if self.namespace is not None and self._can_use_label_index() and not self._needs_conversion:
            return view.stored_matching(kind, self.namespace, self.labels)
        return view.stored_list(kind, self.namespace)


def _position(stored: StoredObject) -> tuple[str, str]:
    return stored.namespace, stored.name


def parse_selection(target: ResourceTarget, query: Query) -> ObjectSelection:
    """Parse the selectors in the query.

    Raises BadRequest for an invalid selector, or for a field that the kind does not support in selectors.
    """
    fields = selectors.parse_fields(query.text("fieldSelector"))
    if target.name:
        fields = (FieldTerm("metadata.name", target.name), *fields)  # first, so that this name is the one authorized
    kinds.check_fields(target.kind, fields)
    return ObjectSelection(
        kind=target.kind,
        namespace=target.namespace or None,
        labels=selectors.parse_labels(query.text("labelSelector")),
        fields=fields,
    )


def parse_revision(text: str) -> int:
    """Parse a ``resourceVersion``. Raises BadRequest."""
    if not text.isascii() or not text.isdecimal() or len(text) > 18:
        raise BadRequest(f"resourceVersion={text[:40]}: invalid resource version")
    return int(text)


async def catch_up(store: ApiStore, revision: int) -> None:
    """Wait until this master has applied ``revision``, which the client may have got from another master.

    Raises Expired.
    """
    if store.revision < revision:
        await store.read_barrier()
    if store.revision < revision:
        raise Expired(f"too large resource version: {revision}, current: {store.revision}: list again")
