"""Compare the responses for CustomResourceDefinitions and custom objects with kube-apiserver's."""

from __future__ import annotations

from typing import Any

from tests.cluster.api import until
from tests.kubernetes.comparison import Kubernetes, ServerPair, unknown_differences
from tests.support.apiserver.versions.crontabs import DEFINITIONS, GROUP, define, definition, version

KIND = "CustomResourceDefinition"


def with_fields(**fields: Any) -> dict[str, Any]:
    return definition(version(spec={"type": "object", "properties": fields}))


def _is_served(kubernetes: Kubernetes, path: str) -> bool:
    try:
        return kubernetes.ask("GET", path).is_success
    except ValueError:  # the response for an unknown group is plain text
        return False


async def test_unknown_formats_cause_warnings(both: ServerPair) -> None:
    texts = {name: {"type": "string", "format": name} for name in ("binary", "date-time", "int64", "uuid4")}
    body = with_fields(**texts, count={"type": "integer", "format": "int32"})
    theirs, ours = await both.ask("POST", f"{DEFINITIONS}?dryRun=All", body)
    assert len(theirs.warnings) == 2 and not unknown_differences(KIND, theirs, ours)


async def test_new_object_gets_the_default_status(both: ServerPair) -> None:
    either = {"type": "string", "x-kubernetes-int-or-string": True}
    only = version(spec={"type": "object", "properties": {"port": either}}, subresources={"status": {}})
    only["schema"]["openAPIV3Schema"]["properties"]["status"]["default"] = {"phase": "Waiting"}
    body, path = definition(only, plural="doors", kind="Door"), f"/apis/{GROUP}/v1/namespaces/default/doors"
    door = {"apiVersion": f"{GROUP}/v1", "kind": "Door", "metadata": {"name": "a"}, "spec": {"port": 80}}
    with both.kubernetes.defined(body):
        until("the kind is served", lambda: _is_served(both.kubernetes, path), holds=bool)
        await define(both.api, body)
        theirs, ours = await both.ask("POST", path, {**door, "status": {"phase": "Open"}})
    assert theirs.value["status"] == {"phase": "Waiting"} and not unknown_differences("Door", theirs, ours)


async def test_storage_version_hash_of_a_custom_kind(both: ServerPair) -> None:
    body = definition(version("v7"), version("v8", storage=False), plural="hashes", kind="Hash")
    with both.kubernetes.defined(body):
        until("the kind is served", lambda: _is_served(both.kubernetes, f"/apis/{GROUP}/v8"), holds=bool)
        await define(both.api, body)
        theirs, ours = (each.value["resources"][0] for each in await both.ask("GET", f"/apis/{GROUP}/v8"))
    assert ours["storageVersionHash"] == theirs["storageVersionHash"]
