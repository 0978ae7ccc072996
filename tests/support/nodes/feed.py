"""A fake worker that applies assignment messages."""

from __future__ import annotations

import json
from typing import Any

from orchestr8.master.nodes.assignments import NodeAssignments
from orchestr8.master.nodes.public_objects import PublicObjects, with_packs
from orchestr8.rpc.methods.nodes import AssignmentsMessage
from orchestr8.rpc.packs import unpack
from orchestr8.store.view import View

Seen = dict[tuple[str, str, str], dict[str, Any]]


class Worker:
    """The objects that a worker knows from the messages that it received."""

    def __init__(self) -> None:
        self.objects: Seen = {}
        self.revision = 0
        self.messages: list[dict[str, Any]] = []
        self._set: Seen | None = None

    def take(self, message: dict[str, Any]) -> None:
        self.messages.append(message)
        self.revision = message["revision"]
        known = {} if message.get("full") else dict(self.objects if self._set is None else self._set)
        for part in (*map(unpack, message.get("packs", ())), message):
            known |= _decoded([*part.get("objects", ()), *part.get("put", ())])
            for kind, namespace, name in part.get("gone", ()):
                known.pop((kind, namespace, name), None)
        self.objects, self._set = (self.objects, known) if message.get("more") else (known, None)

    def names(self, kind: str) -> list[str]:
        return sorted(name for object_kind, _, name in self.objects if object_kind == kind)


def fresh_state(node: str, view: View) -> list[AssignmentsMessage]:
    """Return the messages with the node's own and the public objects, without any cached pack."""
    return with_packs(PublicObjects().full_state(view), NodeAssignments(node).full_state(view), view.revision)


def _decoded(objects: list[dict[str, Any]]) -> Seen:
    decoded: Seen = {}
    for each in objects:
        body = json.loads(each["data"])
        decoded[(each["kind"], body["metadata"].get("namespace", ""), body["metadata"]["name"])] = body
    return decoded
