"""Name the kinds of the history's entries, and decide who may see an entry: whoever may get its object. Pure.

A namespace that was deleted and made again may belong to other people. So what lay in the earlier one is shown only to
those whose right holds in all namespaces.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from orchestr8.api import kinds
from orchestr8.api.access.rules import ALL, Attributes
from orchestr8.api.config import Namespace
from orchestr8.api.custom.definition import CustomResourceDefinition
from orchestr8.errors import NotFound
from orchestr8.master.history.ledger import CREATED, HistoryEntry, Ledger
from orchestr8.store.command import Key
from orchestr8.store.view import View

_DEFINITIONS = frozenset({CustomResourceDefinition.__name__})


class KindNames(NamedTuple):
    """Hold the names of a kind. ``stored`` is its name in the store's keys."""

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
    """Return the names of a kind. One that is not served any more gets a plural that only rules for everything fit."""
    known = view.derived(_DEFINITIONS, _all_names).get(stored_kind)
    return known or KindNames(stored_kind, stored_kind.partition(".")[2], ALL, namespaced=True)


def find_kind(resource: str, view: View) -> KindNames:
    """Return the kind that is called ``deployments.apps``, ``deployments`` or ``deployment``. Raises NotFound."""
    name, _, group = resource.lower().partition(".")
    for each in view.derived(_DEFINITIONS, _all_names).values():
        if name in (each.plural, each.kind.lower()) and group in ("", each.group):
            return each
    raise NotFound(f"no kind {resource[:100]!r} is served here; if its definition was deleted, revert that one")


def right_to(verb: str, names: KindNames, key: Key) -> Attributes:
    """Return the right that the API asks for. A Namespace counts as being inside itself."""
    namespace = key.name if key.kind == "Namespace" else key.namespace
    return Attributes(verb, names.group, names.plural, namespace=namespace, name="" if verb == "create" else key.name)


class Reader:
    """Tell which entries one user may see. Any object but ``subject`` needs the right to list as well.

    That right is what tells names, and rules that name single objects thus count for ``subject`` only.
    """

    def __init__(self, may: Callable[[Attributes], bool], view: View, revisions: Ledger, subject: Key | None) -> None:
        self._may = may
        self._view = view
        self._revisions = revisions
        self._subject = subject
        self._allowed: dict[tuple[str, str, str, bool], bool] = {}
        self._beginnings: dict[str, tuple[int, float]] = {}

    def sees(self, entry: HistoryEntry, names: KindNames | None = None) -> bool:
        key = entry.key
        namespace = key.name if key.kind == "Namespace" else key.namespace
        if namespace and self._is_of_earlier_namespace(entry, namespace):
            namespace = ""
        question = key.kind, namespace, key.name if key == self._subject else "", entry.is_event
        if question not in self._allowed:
            names = names or names_of(key.kind, self._view)
            verbs = ("get",) if key == self._subject or key.kind == "Namespace" else ("get", "list")
            wanted = [
                Attributes(verb, names.group, names.plural, namespace=namespace, name=question[2]) for verb in verbs
            ]
            if entry.is_event:
                wanted.append(Attributes("list", "", "events", namespace=namespace if key.namespace else "default"))
            self._allowed[question] = all(map(self._may, wanted))
        return self._allowed[question]

    def _is_of_earlier_namespace(self, entry: HistoryEntry, name: str) -> bool:
        if name not in self._beginnings:
            made = [each for each in self._revisions.of(Key("Namespace", "", name)) if each.reason == CREATED]
            live = self._view.get(Namespace, "", name)
            if live is None:
                self._beginnings[name] = 0, 0.0  # no binding of it is left either
            elif made and live.metadata.uid.encode() in made[-1].after:
                self._beginnings[name] = made[-1].revision, 0.0
            else:
                self._beginnings[name] = 0, 1000 * live.metadata.created_seconds
        revision, unix_millis = self._beginnings[name]
        return entry.revision < revision or entry.unix_millis < unix_millis
