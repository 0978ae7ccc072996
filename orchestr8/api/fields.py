"""Building blocks for API objects: the base class, scalar types and field annotations.

The ``about`` annotation holds a field's description, merge key and list type. It is the single source for decoding,
validation, OpenAPI, strategic merge and server-side apply, and ``shape.py`` reads it.

Zero values follow Go's ``omitempty``. A field that Kubernetes always writes has ``always(...)`` as its default, because
some clients, such as the Python client, fail if a required field is missing. All other fields are omitted from the JSON
when empty. ``zero_matters`` marks optional scalars for which 0, false or "" differs from absent (pointers in Go).
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime
from typing import Annotated, Any, TypeVar

import msgspec

S = TypeVar("S", bound=msgspec.Struct)

# Attributes whose JSON name is not plain camel case.
_INITIALISMS = {
    "boot_id": "bootID",
    "client_ip": "clientIP",
    "cluster_ip": "clusterIP",
    "cluster_ips": "clusterIPs",
    "container_id": "containerID",
    "continue_": "continue",
    "current_cpu_utilization_percentage": "currentCPUUtilizationPercentage",
    "downward_api": "downwardAPI",
    "except_": "except",
    "external_id": "externalID",
    "external_ip_ranges": "externalIPRanges",
    "external_ips": "externalIPs",
    "from_": "from",
    "host_ip": "hostIP",
    "host_ipc": "hostIPC",
    "host_ips": "hostIPs",
    "host_pid": "hostPID",
    "image_id": "imageID",
    "insecure_skip_tls_verify": "insecureSkipTLSVerify",
    "load_balancer_ip": "loadBalancerIP",
    "machine_id": "machineID",
    "node_id": "nodeID",
    "node_uid": "nodeUID",
    "non_resource_urls": "nonResourceURLs",
    "open_api_v3_schema": "openAPIV3Schema",
    "pod_cidr": "podCIDR",
    "pod_cidr_v6": "podCIDRv6",
    "pod_cidrs": "podCIDRs",
    "pod_ip": "podIP",
    "pod_ips": "podIPs",
    "pod_uid": "podUID",
    "provider_id": "providerID",
    "scale_io": "scaleIO",
    "service_account_uid": "serviceAccountUID",
    "service_cidr_v6": "serviceCIDRv6",
    "set_hostname_as_fqdn": "setHostnameAsFQDN",
    "share_id": "shareID",
    "stub_pkcs10_request": "stubPKCS10Request",
    "system_uuid": "systemUUID",
    "target_cpu_utilization_percentage": "targetCPUUtilizationPercentage",
}


def json_name(attribute: str) -> str:
    """Return the JSON name of an attribute: ``node_name`` becomes ``nodeName``, ``pod_ip`` becomes ``podIP``."""
    irregular = _INITIALISMS.get(attribute)
    if irregular is not None:
        return irregular
    first, *rest = attribute.split("_")
    return first + "".join(part[:1].upper() + part[1:] for part in rest)


class ApiStruct(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name):
    """Base class of API objects and their parts. Instances are frozen and never form cycles, so GC is disabled."""


def about(
    description: str,
    *,
    merge_key: str | None = None,
    map_keys: tuple[str, ...] = (),
    list_type: str | None = None,
    strategy: str | None = None,
    atomic: bool | None = None,
    zero_matters: bool = False,
    default: str | None = None,
) -> msgspec.Meta:
    """Annotate a field for decoding, validation, OpenAPI, patches and server-side apply.

    - ``merge_key``: the key by which strategic merge matches list items.
    - ``map_keys``: the keys of a list of type map, if the merge key alone is not enough.
    - ``list_type``: map, set or atomic. Defaults to map for a list with a merge key, and to atomic otherwise.
    - ``strategy``: a patch strategy other than merging by the merge key.
    - ``atomic``: whether server-side apply replaces a map or object as a whole. Overrides the class's setting.
    - ``default``: the value assumed when a list item omits this key field.
    """
    if list_type is None and (merge_key is not None or map_keys):
        list_type = "map"
    extra: dict[str, Any] = {}
    if list_type is not None:
        extra["list_type"] = list_type
    if list_type == "map":
        extra["map_keys"] = map_keys or (merge_key,)
    if merge_key is not None:
        extra["merge_key"] = merge_key
        strategy = strategy or "merge"
    if strategy is not None:
        extra["strategy"] = strategy
    if atomic is not None:
        extra["atomic"] = atomic
    if zero_matters:
        extra["zero_matters"] = True
    if default is not None:
        extra["default"] = default
    return msgspec.Meta(description=description, extra=extra)


def always(value: Any) -> Any:
    """Return a default that is always written to JSON. ``omit_defaults`` ignores default factories."""
    return msgspec.field(default_factory=lambda: value)


def empty(cls: type[S]) -> Any:
    """Return the empty object of ``cls`` as a default. It is written to JSON as ``{}``."""
    factory: Callable[[], S] = cls
    return msgspec.field(default_factory=factory)


Int32 = Annotated[int, msgspec.Meta(ge=-(2**31), le=2**31 - 1)]
Int64 = Annotated[int, msgspec.Meta(ge=-(2**63), le=2**63 - 1)]
IntOrString = int | str
Time = Annotated[datetime, msgspec.Meta(tz=True)]
MicroTime = Annotated[datetime, msgspec.Meta(tz=True, extra={"micro": True})]
Quantity = Annotated[str, msgspec.Meta(extra={"quantity": True})]


def fill(obj: S, **defaults: Any) -> S:
    """Return ``obj`` with the given defaults applied to attributes that are None or "" (absent, in Go)."""
    missing = {name: value for name, value in defaults.items() if getattr(obj, name) in (None, "")}
    return msgspec.structs.replace(obj, **missing) if missing else obj


def change(obj: S, **values: Any) -> S:
    """Return ``obj`` with each named attribute replaced, or the same object when nothing differs."""
    changed = {name: value for name, value in values.items() if getattr(obj, name) is not value}
    return msgspec.structs.replace(obj, **changed) if changed else obj
