"""A CRD with two different versions, and its conversion webhook.

v1 has spec.hostPort ("web:80"). v2, the storage version, has spec.host and spec.port ("web" and "80").
"""

from __future__ import annotations

from typing import Any

from tests.support.apiserver.local_api import Api
from tests.support.apiserver.versions.crontabs import CRONTABS, crontab, define, definition, version
from tests.support.apiserver.versions.webhook import Webhook

V1, V2 = CRONTABS, CRONTABS.replace("/v1/", "/v2/")
TEXT = {"type": "string"}
REPLICAS = {"replicas": {"type": "integer"}}
SUBRESOURCES = {
    "status": {},
    "scale": {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"},
}


def converted(question: dict[str, Any]) -> dict[str, Any]:
    objects = [_in(question["desiredAPIVersion"], each) for each in question["objects"]]
    return {"result": {"status": "Success"}, "convertedObjects": objects}


def _in(api_version: str, obj: dict[str, Any]) -> dict[str, Any]:
    spec = dict(obj["spec"])
    if api_version.endswith("/v1"):
        spec["hostPort"] = f"{spec.pop('host')}:{spec.pop('port')}"
    else:
        spec["host"], spec["port"] = spec.pop("hostPort").split(":")
    return {**obj, "apiVersion": api_version, "spec": spec}


def converting(client: dict[str, Any], storage: str = "v2") -> dict[str, Any]:
    """Return the CRD, with ``client`` as the webhook's clientConfig."""
    v1, v2 = {"hostPort": TEXT, **REPLICAS}, {"host": TEXT, "port": TEXT, **REPLICAS}
    versions = [
        version(
            name,
            {"type": "object", "properties": fields},
            storage=name == storage,
            subresources=SUBRESOURCES,
            selectableFields=[{"jsonPath": f".spec.{field}"}],
        )
        for name, fields, field in (("v1", v1, "hostPort"), ("v2", v2, "host"))
    ]
    webhook = {"clientConfig": client, "conversionReviewVersions": ["v1"]}
    return definition(*versions, conversion={"strategy": "Webhook", "webhook": webhook})


async def define_converted(api: Api, hook: Webhook) -> dict[str, Any]:
    return await define(api, converting(hook.client()))


def old(name: str = "c", host: str = "web", **spec: Any) -> dict[str, Any]:
    return crontab(name, hostPort=f"{host}:80", **spec)


def new(name: str = "c", host: str = "web", **spec: Any) -> dict[str, Any]:
    return crontab(name, "v2", host=host, port="80", **spec)
