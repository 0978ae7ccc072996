"""Builders of pods and ResourceQuotas."""

from __future__ import annotations

from typing import Any

from orchestr8.api.cluster.resource_quota import ResourceQuota
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import with_metadata


def made(kind: str, **fields: Any) -> Any:
    return apply_defaults(codec.from_builtins(kind, {"metadata": {"name": "x", "namespace": "default"}, **fields}))


def pod(requests: dict[str, str] | None = None, limits: dict[str, str] | None = None, **spec: Any) -> Any:
    resources = {"requests": requests or {}, "limits": limits or {}}
    return made("Pod", spec={"containers": [{"name": "main", "image": "a:1", "resources": resources}], **spec})


def quota(*names: str, most: str = "9", **spec: Any) -> ResourceQuota:
    resource_quota = codec.from_builtins("ResourceQuota", {"spec": {"hard": dict.fromkeys(names, most), **spec}})
    return with_metadata(resource_quota, name="quota", namespace="default")  # type: ignore[no-any-return]
