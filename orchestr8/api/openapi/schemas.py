"""OpenAPI schemas of the models, including the extensions that clients need to merge objects."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from orchestr8.api import kinds, meta
from orchestr8.api.custom.definition import JSONSchemaProps
from orchestr8.api.custom.kind import CustomKind
from orchestr8.api.fields import ApiStruct
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.machinery.shape import FieldInfo, Shape, fields_of, is_atomic, reachable
from orchestr8.api.openapi.names import name_of, name_of_kind, reference
from orchestr8.api.workloads.replicas import Scale

_SCALARS: dict[str, dict[str, Any]] = {
    "string": {"type": "string"},
    "integer": {"type": "integer"},
    "number": {"type": "number"},
    "boolean": {"type": "boolean"},
    "time": {"type": "string", "format": "date-time"},
    "bytes": {"type": "string", "format": "byte"},
    "quantity": {"$ref": "#/components/schemas/io.k8s.apimachinery.pkg.api.resource.Quantity"},
    "int-or-string": {"$ref": "#/components/schemas/io.k8s.apimachinery.pkg.util.intstr.IntOrString"},
}
# Scalars that have their own schema, so that clients show them by name.
_NAMED_SCALARS: dict[str, dict[str, Any]] = {
    "io.k8s.apimachinery.pkg.api.resource.Quantity": {
        "description": "An amount with an optional unit, such as 500m, 2 or 128Mi.",
        "oneOf": [{"type": "string"}, {"type": "number"}],
    },
    "io.k8s.apimachinery.pkg.util.intstr.IntOrString": {
        "description": "An integer, or a string such as a port name or a percentage.",
        "oneOf": [{"type": "integer"}, {"type": "string"}],
        "format": "int-or-string",
    },
}
# Fields that we always send, but that clients may omit. Older clients reject a manifest without a required field.
_OPTIONAL = {
    "AllocationResult": ("devices",),
    "ContainerStatus": ("lastState",),
    "CustomResourceDefinitionStatus": ("acceptedNames", "conditions", "storedVersions"),
    "DaemonSetCondition": ("status", "type"),
    "DeploymentCondition": ("status", "type"),
    "Endpoint": ("conditions",),
    "EventSeries": ("count",),
    "FlowSchemaCondition": ("type",),
    "IngressStatus": ("loadBalancer",),
    "JobTemplateSpec": ("metadata", "spec"),
    "LimitedPriorityLevelConfiguration": ("limitResponse",),
    "NetworkPolicySpec": ("podSelector",),
    "PodDisruptionBudgetStatus": ("currentHealthy", "desiredHealthy", "disruptionsAllowed", "expectedPods"),
    "PodFailurePolicyOnPodConditionsPattern": ("status",),
    "PodTemplateSpec": ("metadata", "spec"),
    "PriorityLevelConfigurationCondition": ("type",),
    "ReplicaSetCondition": ("status", "type"),
    "ReplicaSetSpec": ("template",),
    "ReplicationControllerSpec": ("template",),
    "ResourceClaimSpec": ("devices",),
    "ResourceClaimTemplateSpec": ("metadata", "spec"),
    "RoleRef": ("apiGroup",),
    "ServiceStatus": ("loadBalancer",),
    "StatefulSetCondition": ("status", "type"),
    "StatefulSetOrdinals": ("start",),
    "StatefulSetSpec": ("serviceName",),
    "StatefulSetStatus": ("availableReplicas",),
    "TokenRequestSpec": ("audiences",),
    "TokenRequestStatus": ("expirationTimestamp", "token"),
    "TokenReviewStatus": ("user",),
}
# Fields of JSONSchemaProps that need not be objects. Other values without a model are always objects.
_ANY_JSON: dict[str, dict[str, Any]] = {
    **{name: {} for name in ("additionalItems", "additionalProperties", "default", "example")},
    "enum": {"type": "array", "items": {}},
}


def schemas_of(served: list[Kind]) -> dict[str, Any]:
    """Return the schemas of these kinds, their lists and subresources, and all nested models."""
    roots: list[type[ApiStruct]] = [kind.cls for kind in served]
    roots += [sub.cls for kind in served for sub in kind.subresources if sub.cls is not None]
    schemas = {name_of(cls): _schema(cls) for cls in reachable([*roots, meta.DeleteOptions, meta.Status])}
    schemas |= {f"{name_of(kind.cls)}List": _list_schema(kind) for kind in served if "list" in kind.verbs}
    return dict(sorted({**schemas, **_NAMED_SCALARS}.items()))


def custom_schemas(served: Sequence[CustomKind]) -> dict[str, Any]:
    """Return the schemas of custom kinds and of everything that their documents refer to."""
    roots = (meta.ObjectMeta, meta.ListMeta, meta.DeleteOptions, meta.Status, Scale)
    schemas = {name_of(cls): _schema(cls) for cls in reachable(roots)}
    for kind in served:
        schemas[name_of_kind(kind)] = _custom_schema(kind)
        schemas[f"{name_of_kind(kind)}List"] = _list_schema(kind)
    return schemas | _NAMED_SCALARS


def _custom_schema(kind: CustomKind) -> dict[str, Any]:
    """Return the schema from the kind's definition, extended with the fields that every object has."""
    document: dict[str, Any] = msgspec.to_builtins(kind.schema)
    properties = {
        **document.get("properties", {}),
        **type_properties(),
        "metadata": {"allOf": [reference(name_of(meta.ObjectMeta))], "description": _METADATA},
    }
    return {**document, "properties": properties, "x-kubernetes-group-version-kind": [_identity(kind)]}


def _schema(cls: type[ApiStruct]) -> dict[str, Any]:
    fields = fields_of(cls)
    schema: dict[str, Any] = {
        "description": (cls.__doc__ or "").strip(),
        "type": "object",
        "properties": {field.name: _property(cls, field) for field in fields.values()},
    }
    kind = next((kind for kind in kinds.SERVED if kind.cls is cls), None)
    identity = [_identity(kind)] if kind is not None else _body_identity(cls)
    if identity:
        schema["x-kubernetes-group-version-kind"] = identity
    else:
        optional = _OPTIONAL.get(cls.__name__, ())
        required = [field.name for field in fields.values() if field.required and field.name not in optional]
        if required:
            schema["required"] = required
    if is_atomic(cls):
        schema["x-kubernetes-map-type"] = "atomic"
    return schema


def _body_identity(cls: type[ApiStruct]) -> list[dict[str, str]]:
    """Return the group, version and kind of a body that is not a served kind. DeleteOptions is in every group."""
    if cls is meta.DeleteOptions:
        return [
            {"group": group, "kind": "DeleteOptions", "version": version} for group, version in kinds.group_versions()
        ]
    if cls is meta.Status:
        return [{"group": "", "kind": "Status", "version": "v1"}]
    for name, body in kinds.BODIES.items():
        if body is cls:
            group, _, version = body().api_version.rpartition("/")  # type: ignore[attr-defined]
            return [{"group": group, "kind": name, "version": version}]
    return []


def _identity(kind: Kind) -> dict[str, str]:
    return {"group": kind.group, "kind": kind.kind, "version": kind.version}


def _property(cls: type[ApiStruct], field: FieldInfo) -> dict[str, Any]:
    value = dict(_ANY_JSON[field.name]) if cls is JSONSchemaProps and field.name in _ANY_JSON else _value(field.shape)
    if "$ref" in value:  # siblings of $ref are ignored
        value = {"allOf": [value]}
    value["description"] = field.description or _COMMON.get(field.name, "")
    if field.shape.form == "list":
        value["x-kubernetes-list-type"] = field.list_type or "atomic"
        if field.map_keys and field.list_type == "map":
            value["x-kubernetes-list-map-keys"] = list(field.map_keys)
    if field.merge_key is not None:
        value["x-kubernetes-patch-merge-key"] = field.merge_key
    if field.strategy is not None:
        value["x-kubernetes-patch-strategy"] = field.strategy
    if field.atomic is not None:
        value["x-kubernetes-map-type"] = "atomic" if field.atomic else "granular"
    if field.default is not None:
        value["default"] = field.default
    return value


def _value(shape: Shape) -> dict[str, Any]:
    match shape.form:
        case "object":
            assert shape.cls is not None
            return reference(name_of(shape.cls))
        case "list":
            assert shape.item is not None
            return {"type": "array", "items": _value(shape.item)}
        case "map":
            assert shape.item is not None
            return {"type": "object", "additionalProperties": _value(shape.item)}
        case "free":
            return {"type": "object"}
    return dict(_SCALARS[shape.scalar])


def _list_schema(kind: Kind) -> dict[str, Any]:
    return {
        "description": f"A list of {kind.plural}.",
        "type": "object",
        "required": ["items"],
        "properties": {
            **type_properties(),
            "metadata": {
                "allOf": [reference(name_of(meta.ListMeta))],
                "description": "List metadata, such as the resource version and continue token.",
            },
            "items": {
                "type": "array",
                "items": reference(name_of_kind(kind)),
                "description": "The objects in the list.",
            },
        },
        "x-kubernetes-group-version-kind": [{**_identity(kind), "kind": kind.list_kind}],
    }


# The first words match Kubernetes', because scripts search for them in the output of `kubectl explain`.
_METADATA = "Standard object's metadata: name, labels, owners and system-managed fields."
_COMMON = {
    "apiVersion": "APIVersion defines the group and version of the object's schema.",
    "kind": "Kind of the object, such as Pod.",
}


def type_properties() -> dict[str, Any]:
    """Return the schemas of apiVersion and kind, which every object has."""
    return {name: {"type": "string", "description": description} for name, description in _COMMON.items()}
