"""A CRD with a map-type list, for tests of server-side apply."""

from __future__ import annotations

from tests.support.apiserver.local_api import Api
from tests.support.apiserver.versions.crontabs import SPEC, define, definition, version

STEPS = {
    "type": "array",
    "x-kubernetes-list-type": "map",
    "x-kubernetes-list-map-keys": ["name"],
    "items": {
        "type": "object",
        "required": ["name"],
        "properties": {"name": {"type": "string"}, "run": {"type": "string"}, "quiet": {"type": "boolean"}},
    },
}


async def defined(api: Api) -> None:
    spec = {**SPEC, "properties": {**SPEC["properties"], "steps": STEPS}}
    paths = {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}
    await define(api, definition(version(spec=spec, subresources={"status": {}, "scale": paths})))
