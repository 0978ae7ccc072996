"""The sample CronTab CRD, and helpers that run its controllers against an API server."""

from __future__ import annotations

from types import ModuleType
from typing import Any

from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.cleanup import garbage_collector, namespaces
from orchestr8.master.controllers.cluster import custom_resource_definitions
from orchestr8.master.controllers.transactions import transactions
from orchestr8.master.storage.provisioning import volume_attributes, volume_lifecycle
from tests.support.apiserver.local_api import Api

DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
GROUP = "stable.example.com"
CRONTABS = f"/apis/{GROUP}/v1/namespaces/default/crontabs"

SPEC: dict[str, Any] = {
    "type": "object",
    "properties": {
        "cronSpec": {"type": "string", "pattern": r"^(\d+|\*)(\s+(\d+|\*)){4}$"},
        "replicas": {"type": "integer", "minimum": 1, "maximum": 10, "default": 1},
        "image": {"type": "string"},
    },
}


def version(name: str = "v1", spec: dict[str, Any] = SPEC, **more: Any) -> dict[str, Any]:
    properties = {"spec": spec, "status": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    schema = {"openAPIV3Schema": {"type": "object", "properties": properties}}
    return {"name": name, "served": True, "storage": True, "schema": schema, **more}


def definition(
    *versions: dict[str, Any], plural: str = "crontabs", kind: str = "CronTab", **spec: Any
) -> dict[str, Any]:
    names = {"plural": plural, "kind": kind, "shortNames": [plural[:2]], "categories": ["all"]}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{GROUP}"},
        "spec": {
            "group": GROUP,
            "scope": "Namespaced",
            "names": names,
            "versions": list(versions) or [version(subresources={"status": {}})],
            **spec,
        },
    }


def crontab(name: str = "c", version: str = "v1", status: Any = None, **spec: Any) -> dict[str, Any]:
    body = {"apiVersion": f"{GROUP}/{version}", "kind": "CronTab", "metadata": {"name": name}, "spec": spec}
    return body if status is None else {**body, "status": status}


def control(api: Api, *which: ModuleType) -> None:
    """Run the CRD, volume and deletion controllers until they have nothing left to do."""
    store, clock = api.store, api.deps.clock
    before = -1
    while before != store.revision:
        before = store.revision
        for controller in which or (
            custom_resource_definitions,
            volume_lifecycle,
            volume_attributes,
            garbage_collector,
            namespaces,
        ):
            for key in list(controller.all_keys(store.view())):
                view, now = store.view(), Moment(clock.now(), clock.monotonic_seconds())
                for txn in transactions(view, key, controller.decide(view, key, now), now.wall, api.deps.names):
                    assert not (result := store.commit(txn)).error, result


async def define(api: Api, body: dict[str, Any] | None = None) -> dict[str, Any]:
    """Create the definition, and return when it is served."""
    created = await api.request("POST", DEFINITIONS, body or definition())
    control(api, custom_resource_definitions)
    return await api.request("GET", f"{DEFINITIONS}/{created['metadata']['name']}")
