"""A fake worker that applies assignment messages."""

from __future__ import annotations

import json
from typing import Any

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
        if message.get("full") or self._set is not None:
            before = {} if message.get("full") else (self._set or {})
            self._set = {**before, **_decoded(message["objects"])}
            if not message.get("more"):
                self.objects, self._set = self._set, None
            return
        self.objects |= _decoded(message["put"])
        for kind, namespace, name in message["gone"]:
            self.objects.pop((kind, namespace, name), None)

    def names(self, kind: str) -> list[str]:
        return sorted(name for object_kind, _, name in self.objects if object_kind == kind)


def _decoded(objects: list[dict[str, Any]]) -> Seen:
    decoded: Seen = {}
    for each in objects:
        body = json.loads(each["data"])
        decoded[(each["kind"], body["metadata"].get("namespace", ""), body["metadata"]["name"])] = body
    return decoded
