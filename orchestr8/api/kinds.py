"""Registry of the built-in kinds. Adding a kind takes one module and one line here.

A kind's name identifies it in the store. Each kind is served in one version, except for a few that clients expect in
two groups or versions, which have an alternative form. Custom kinds are not registered here: the store keeps their
objects under names that contain a dot (custom/object.py), and the API server derives them from their definitions.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from orchestr8 import limits
from orchestr8.api.access import certificates, pod_certificates, rbac, reviews, trust_bundles
from orchestr8.api.admission import policy_validation, webhooks
from orchestr8.api.cluster import (
    api_services,
    component_status,
    flow_control_validation,
    limit_range,
    metrics,
    node,
    priority,
    resource_quota,
    runtime_class,
    settings,
    storage_migration,
)
from orchestr8.api.core import configuration, events, namespace, service_account
from orchestr8.api.custom import definition_validation
from orchestr8.api.custom.object import CustomObject, is_custom, kind_name
from orchestr8.api.devices import claim_validation, slice_validation
from orchestr8.api.fields import ApiStruct
from orchestr8.api.images import loaded_image
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.machinery.selectors import FieldTerm, matches_fields
from orchestr8.api.meta import DeleteOptions, Object
from orchestr8.api.network import endpoints, ingress, ip_addresses, policy, service_validation
from orchestr8.api.network.pod_addresses import POD_ADDRESSES, PodAddresses
from orchestr8.api.network.policy import PeerSet
from orchestr8.api.pods import pod_validation
from orchestr8.api.storage import attachment, csi, volume_kinds
from orchestr8.api.workloads import (
    autoscaling_v1,
    autoscaling_validation,
    daemon_set,
    disruption,
    job_kinds,
    replica_validation,
    replication_controller,
    stateful,
)
from orchestr8.errors import BadRequest, NotFound
from orchestr8.util.sized_cache import cached_by_size

KINDS: tuple[Kind, ...] = (
    *namespace.KINDS,
    *configuration.KINDS,
    *service_account.KINDS,
    *pod_validation.KINDS,
    *events.KINDS,
    *replica_validation.KINDS,
    *stateful.KINDS,
    *daemon_set.KINDS,
    *replication_controller.KINDS,
    *job_kinds.KINDS,
    *disruption.KINDS,
    *autoscaling_validation.KINDS,
    *service_validation.KINDS,
    *endpoints.KINDS,
    *policy.KINDS,
    *ingress.KINDS,
    *ip_addresses.KINDS,
    *volume_kinds.KINDS,
    *csi.KINDS,
    *attachment.KINDS,
    *slice_validation.KINDS,
    *claim_validation.KINDS,
    *node.KINDS,
    *priority.KINDS,
    *runtime_class.KINDS,
    *certificates.KINDS,
    *trust_bundles.KINDS,
    *pod_certificates.KINDS,
    *flow_control_validation.KINDS,
    *storage_migration.KINDS,
    *settings.KINDS,
    *loaded_image.KINDS,
    *metrics.KINDS,
    *component_status.KINDS,
    *limit_range.KINDS,
    *resource_quota.KINDS,
    *rbac.KINDS,
    *definition_validation.KINDS,
    *api_services.KINDS,
    *webhooks.KINDS,
    *policy_validation.KINDS,
    *reviews.KINDS,
)

# All kinds, plus the alternative forms of some.
SERVED: tuple[Kind, ...] = (*KINDS, *events.OTHER_FORMS, *autoscaling_v1.OTHER_FORMS)

# This release's feature level. A kind is writable once all masters support its level (raft/health/feature_level.py).
LEVEL = 2
BASE_LEVEL = 2  # that of UPGRADES_FROM, which every master therefore supports
_CUSTOM_CACHE_SIZE = 1_024

_BY_NAME = {kind.kind: kind for kind in KINDS}
_BY_CLASS: dict[type[ApiStruct], Kind] = {kind.cls: kind for kind in SERVED}
_BY_RESOURCE = {(kind.group, kind.version, kind.plural): kind for kind in SERVED}

_BODIES = [each for kind in KINDS for each in kind.subresources if each.cls is not None and each.cls not in _BY_CLASS]
# Request bodies that are not served kinds.
BODIES: dict[str, type[ApiStruct]] = {
    "DeleteOptions": DeleteOptions,
    **{each.kind: each.cls for each in _BODIES if each.cls is not None},
}
BODY_RULES = {each.cls: each.validate for each in _BODIES if each.validate is not None}

# Objects that masters compute for nodes. They are neither stored nor served.
NODE_OBJECTS: dict[str, type[ApiStruct]] = {"PeerSet": PeerSet, POD_ADDRESSES: PodAddresses}


def by_name(name: str) -> Kind:
    """Return the kind with this name, such as "Pod". A custom kind is derived from its name. Raises NotFound."""
    kind = _custom_kind(name) if is_custom(name) else _BY_NAME.get(name)
    if kind is None:
        # The wording is part of the replicated state (store/state.py) and must not change.
        raise NotFound(f"no kind {name!r} is served here")
    return kind


def name_of(obj: Object) -> str:
    """Return the name of an object's kind in the store."""
    return kind_name(obj.kind, obj.api_version) if isinstance(obj, CustomObject) else obj.kind


def level_of(name: str) -> int:
    """Return the first feature level at which masters support the named kind."""
    name = "CustomResourceDefinition" if is_custom(name) else name
    return _BY_NAME[name].level if name in _BY_NAME else LEVEL


# An owner reference can name any kind, of any length.
@cached_by_size(_CUSTOM_CACHE_SIZE, 4 * limits.MIB, lambda _, name: 4 * len(name))
def _custom_kind(name: str) -> Kind:
    kind, _, group = name.partition(".")
    return Kind(kind=kind, group=group, version="", plural=kind.lower(), singular=kind.lower(), cls=CustomObject)


def by_class(cls: type[Object]) -> Kind:
    """Return the kind whose objects are of class ``cls``. Raises KeyError for any other class, which is a bug."""
    return _BY_CLASS[cls]


def find_by_class(cls: type[ApiStruct]) -> Kind | None:
    """Return the kind whose objects are of class ``cls``, or None for request bodies and custom objects."""
    return _BY_CLASS.get(cls)


def model_of(document: Mapping[str, Any]) -> type[Object] | None:
    """Return the model for a JSON object, or None if its kind is not built in."""
    named = document.get("apiVersion"), document.get("kind")
    return next((each.cls for each in KINDS if (each.api_version, each.kind) == named), None)


def by_resource(group: str, version: str, plural: str) -> Kind | None:
    """Return the kind that is served at that path, or None. The core group is ""."""
    return _BY_RESOURCE.get((group, version, plural))


def group_versions() -> tuple[tuple[str, str], ...]:
    """Return every (group, version) that is served, the core group first."""
    return tuple(sorted({(kind.group, kind.version) for kind in SERVED}))


def field_values(kind: Kind, obj: Any, terms: Iterable[FieldTerm]) -> dict[str, str]:
    """Return the values of the fields that ``terms`` select by. Raises BadRequest for an unsupported field."""
    values: dict[str, str] = {}
    for term in terms:
        if term.field == "metadata.name":
            values[term.field] = obj.metadata.name
        elif term.field == "metadata.namespace":
            values[term.field] = obj.metadata.namespace
        else:
            check_fields(kind, (term,))
            values[term.field] = kind.selectable_fields[term.field](obj) or ""
    return values


def check_fields(kind: Kind, terms: Iterable[FieldTerm]) -> None:
    """Raise BadRequest for the first field that ``kind`` does not support in field selectors."""
    for term in terms:
        if term.field not in ("metadata.name", "metadata.namespace") and term.field not in kind.selectable_fields:
            supported = ", ".join(("metadata.name", "metadata.namespace", *sorted(kind.selectable_fields)))
            raise BadRequest(f"field label not supported: {term.field}; {kind.plural} can be selected by {supported}")


def matches_field_selector(kind: Kind, obj: Any, terms: tuple[FieldTerm, ...]) -> bool:
    return matches_fields(terms, field_values(kind, obj, terms))
