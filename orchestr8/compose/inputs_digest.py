"""The digest of a pod's files, which replaces the pod when they change. Pure.

A digest of Secrets is an HMAC whose key is in a Secret of the project, because users who may only view the workload
could otherwise test guesses of a password against it.
"""

from __future__ import annotations

import base64
import hmac
import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from orchestr8.applications.names import digest, object_name
from orchestr8.compose.objects import Object, labels, new_object

INPUTS_DIGEST = "compose.orchestr8.io/inputs-digest"  # on a pod template


@dataclass(frozen=True, slots=True)
class DigestKey:
    """A project's key. ``running`` has the digests of the pods that should stay, which version 0.1 made without one.

    ``stored`` has the ``content_digest`` of each of the project's Secrets and ConfigMaps.
    """

    value: bytes
    running: frozenset[str] = frozenset()
    stored: frozenset[str] = frozenset()


def recorded_key(project: str, live: Iterable[Object], new_value: bytes) -> DigestKey:
    """Return the key among the project's objects, or else one with ``new_value``."""
    value, running, stored = new_value, set(), set()
    for each in live:
        if (each["kind"], each["metadata"]["name"]) == ("Secret", _key_name(project)):
            value = base64.b64decode((each.get("data") or {}).get("key", "")) or value
        elif each["kind"] in ("Secret", "ConfigMap"):
            stored.add(content_digest(each))
        elif "template" in each.get("spec", ()):
            running.add(digest_of(each))
    return DigestKey(value, frozenset(running), frozenset(stored))


def content_digest(file: Object) -> str:
    return digest([file["kind"], file["metadata"]["name"], file.get("data") or {}, file.get("binaryData") or {}])


def digest_of(workload: Object) -> str:
    return str((workload["spec"]["template"]["metadata"].get("annotations") or {}).get(INPUTS_DIGEST, ""))


def inputs_digest(inputs: Sequence[Object], key: DigestKey | None) -> str:
    plain = digest(inputs) if inputs else ""
    if key is None or plain in key.running or not _has_secret(inputs):
        return plain
    return hmac.new(key.value, json.dumps(inputs, sort_keys=True).encode(), "sha256").hexdigest()[:20]


def key_secrets(project: str, objects: Iterable[Object], key: DigestKey | None) -> list[Object]:
    """Return the key's Secret if the objects need it. It has no service label, so only `down` deletes it."""
    if key is None or not _has_secret(objects):
        return []
    data = {"key": base64.b64encode(key.value).decode()}
    return [new_object("Secret", _key_name(project), labels(project), data=data)]


def _has_secret(objects: Iterable[Object]) -> bool:
    return any(each.get("kind") == "Secret" for each in objects)


def _key_name(project: str) -> str:
    return object_name(project, "inputs-digest-key")
