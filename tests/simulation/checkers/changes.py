"""Watch checker: every change arrives once and in order, and the watcher's final copy equals a fresh list."""

from __future__ import annotations

from collections.abc import Iterable

from orchestr8.store.view import Change, View
from tests.simulation.story import Violation


class Follower:
    """A watcher's copy of all ConfigMaps, current as of ``revision``."""

    def __init__(self, who: str = "a watcher") -> None:
        self.who = who
        self.revision = 0
        self.copy: dict[tuple[str, str], int] = {}  # namespace and name -> revision
        self.seen = 0

    def changed(self, changes: Iterable[Change]) -> None:
        """Apply changes from the watch.

        Raise Violation on a gap, a duplicate, or a change that is inconsistent with the copy.
        """
        for change in changes:
            if change.revision != self.revision + 1:
                raise Violation(f"{self.who} went from revision {self.revision} to {change.revision}")
            self.revision = change.revision
            self.seen += 1
            if change.key.kind != "ConfigMap":
                continue
            name = (change.key.namespace, change.key.name)
            before = change.before.revision if change.before is not None else None
            if before != self.copy.get(name):
                raise Violation(f"{self.who} holds {name} at {self.copy.get(name)}, the change says it was {before}")
            if change.after is None:
                del self.copy[name]
            else:
                self.copy[name] = change.after.revision

    def listed(self, view: View) -> None:
        """Replace the copy with a fresh list after Expired. Raise Violation if the list is older than the copy."""
        if view.revision < self.revision:
            raise Violation(f"{self.who} stood at {self.revision} and was given a list of {view.revision}")
        self.revision = view.revision
        self.copy = _listed(view)

    def at_rest(self, view: View) -> None:
        if view.revision != self.revision or self.copy != _listed(view):
            raise Violation(
                f"{self.who} stands at {self.revision} with {len(self.copy)} objects, a list at {view.revision} differs"
            )


def _listed(view: View) -> dict[tuple[str, str], int]:
    return {(each.key.namespace, each.key.name): each.revision for each in view.stored_list("ConfigMap")}
