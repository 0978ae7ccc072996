"""Resolve the kinds of history entries, and authorize access: reading an entry requires `get` on its object. Pure.

A namespace that was deleted and re-created may belong to different users. Entries from the earlier namespace are
therefore shown only to users who have the permission in all namespaces.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from orchestr8.api import kinds
from orchestr8.api.access.rules import ALL, Attributes
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.custom.definition import CustomResourceDefinition
from orchestr8.errors import NotFound
from orchestr8.master.history.entry import CREATED, HistoryEntry
from orchestr8.master.history.ledger import Ledger
from orchestr8.master.state.git_logins import find_login_key
from orchestr8.store.command import Key
from orchestr8.store.view import View

_DEFINITIONS = frozenset({CustomResourceDefinition.__name__})


class KindNames(NamedTuple):
    """The names of a kind. ``stored`` is the name used in store keys."""

    stored: str
    group: str
    plural: str
    namespaced: bool

    @property
    def kind(self) -> str:
        return self.stored.partition(".")[0]

    @property
    def resource(self) -> str:
        return f"{self.plural}.{self.group}" if self.group else self.plural


def names_of_definition(definition: CustomResourceDefinition) -> KindNames:
    spec = definition.spec
    return KindNames(f"{spec.names.kind}.{spec.group}", spec.group, spec.names.plural, spec.scope == "Namespaced")


def _all_names(view: View) -> dict[str, KindNames]:
    built_in = (KindNames(kind.kind, kind.group, kind.plural, kind.namespaced) for kind in kinds.KINDS if kind.stored)
    custom = map(names_of_definition, view.list(CustomResourceDefinition))
    return {each.stored: each for each in (*built_in, *custom)}


def names_of(stored_kind: str, view: View) -> KindNames:
    """Return the names of a kind. A kind that is no longer served gets a plural that only wildcard rules match."""
    known = view.derived(_DEFINITIONS, _all_names).get(stored_kind)
    return known or KindNames(stored_kind, stored_kind.partition(".")[2], ALL, namespaced=True)


def find_kind(resource: str, view: View) -> KindNames:
    """Look up a kind by a name such as ``deployments.apps``, ``deployments`` or ``deployment``. Raises NotFound."""
    name, _, group = resource.lower().partition(".")
    for each in view.derived(_DEFINITIONS, _all_names).values():
        if name in (each.plural, each.kind.lower()) and group in ("", each.group):
            return each
    raise NotFound(
        f"unknown resource type {resource[:100]!r}; if its CustomResourceDefinition was deleted, revert that first"
    )


def required_permission(verb: str, names: KindNames, key: Key) -> Attributes:
    """Return the permission that the API requires. A Namespace counts as being inside itself."""
    namespace = key.name if key.kind == "Namespace" else key.namespace
    return Attributes(verb, names.group, names.plural, namespace=namespace, name="" if verb == "create" else key.name)


class Reader:
    """Decides which entries one user may see. Objects other than ``subject`` also require `list`.

    `list` is the permission that reveals names, so RBAC rules for individual objects apply only to ``subject``.
    """

    def __init__(self, may: Callable[[Attributes], bool], view: View, revisions: Ledger, subject: Key | None) -> None:
        self.may = may
        self._view = view
        self._revisions = revisions
        self._subject = subject
        self._allowed: dict[tuple[str, str, str, bool], bool] = {}
        self._namespace_starts: dict[str, tuple[int, float]] = {}

    def sees(self, entry: HistoryEntry, names: KindNames | None = None) -> bool:
        key = entry.key
        if (login := find_login_key(self._view, key)) and not self.may(
            required_permission("get", names_of(login.kind, self._view), login)
        ):
            return False  # these are the versions from before the login left the namespace
        namespace = key.name if key.kind == "Namespace" else key.namespace
        if namespace and self.is_from_earlier_namespace(entry, namespace):
            namespace = ""
        cache_key = key.kind, namespace, key.name if key == self._subject else "", entry.is_event
        if cache_key not in self._allowed:
            names = names or names_of(key.kind, self._view)
            verbs = ("get",) if key == self._subject or key.kind == "Namespace" else ("get", "list")
            wanted = [
                Attributes(verb, names.group, names.plural, namespace=namespace, name=cache_key[2]) for verb in verbs
            ]
            if entry.is_event:
                wanted.append(Attributes("list", "", "events", namespace=namespace if key.namespace else "default"))
            self._allowed[cache_key] = all(map(self.may, wanted))
        return self._allowed[cache_key]

    def may_have_data(self, entry: HistoryEntry) -> bool:
        """Return whether the user may bring back the data of the entry's claim.

        The data of a deleted namespace is only for users who could have mounted it in any namespace.
        """
        name = entry.key.namespace
        if self._view.get(Namespace, "", name) is not None and not self.is_from_earlier_namespace(entry, name):
            return True
        return self.may(Attributes("create", "", "persistentvolumeclaims"))

    def is_from_earlier_namespace(self, entry: HistoryEntry, name: str) -> bool:
        if name not in self._namespace_starts:
            creations = [each for each in self._revisions.of(Key("Namespace", "", name)) if each.reason == CREATED]
            live = self._view.get(Namespace, "", name)
            if live is None:
                self._namespace_starts[name] = 0, 0.0  # its role bindings are gone too
            elif creations and live.metadata.uid.encode() in creations[-1].after:
                self._namespace_starts[name] = creations[-1].revision, 0.0
            else:
                self._namespace_starts[name] = 0, 1000 * live.metadata.created_seconds
        revision, unix_millis = self._namespace_starts[name]
        return entry.revision < revision or entry.unix_millis < unix_millis
