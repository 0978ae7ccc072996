"""Builders of ResourceSlices, DeviceClasses, ResourceClaims and their pods, as clients write them."""

from __future__ import annotations

from typing import Any

import msgspec

from orchestr8.api.encoding import codec
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import with_metadata

Manifest = dict[str, Any]
VERSION = "resource.k8s.io/v1"


def manifest(kind: str, name: str, spec: Manifest, namespace: str = "") -> Manifest:
    metadata = {"name": name, **({"namespace": namespace} if namespace else {})}
    return {"apiVersion": "v1" if kind == "Pod" else VERSION, "kind": kind, "metadata": metadata, "spec": spec}


def resource_slice(name: str, driver: str, devices: list[Manifest], **spec: Any) -> Manifest:
    pool = {"name": name, "generation": 1, "resourceSliceCount": 1}
    return manifest("ResourceSlice", name, {"driver": driver, "pool": pool, "devices": devices, **spec})


def selectors(*expressions: str) -> list[Manifest]:
    return [{"cel": {"expression": each}} for each in expressions]


def device_class(driver: str, **spec: Any) -> Manifest:
    """Return a DeviceClass, named after the driver, that selects all of the driver's devices."""
    return manifest("DeviceClass", driver, {"selectors": selectors(f'device.driver == "{driver}"'), **spec})


def exactly(name: str, class_name: str, *expressions: str, **fields: Any) -> Manifest:
    return {"name": name, "exactly": {"deviceClassName": class_name, "selectors": selectors(*expressions), **fields}}


def claim(name: str, *requests: Manifest, namespace: str = "default", **devices: Any) -> Manifest:
    return manifest("ResourceClaim", name, {"devices": {"requests": list(requests), **devices}}, namespace)


def claiming_pod(name: str, *claims: str, namespace: str = "default", **spec: Any) -> Manifest:
    uses = [{"name": each, "resourceClaimName": each} for each in claims]
    containers = [{"name": "main", "image": "web"}]
    return manifest("Pod", name, {"containers": containers, "resourceClaims": uses, **spec}, namespace)


def stored(written: Manifest) -> Any:
    """Return the object as the API server would store it."""
    obj = codec.decode(written["kind"], msgspec.json.encode(written))
    return apply_defaults(with_metadata(obj, uid=f"uid-{obj.metadata.name}"))
