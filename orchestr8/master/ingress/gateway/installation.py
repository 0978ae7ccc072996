"""Install the standard channel's CRDs, the roles for their kinds and our GatewayClass, if they are missing.

A CRD that a user installed or modified is left unchanged, whatever its version. A CRD that an earlier orchestr8 release
installed is upgraded. Disabling Gateway API deletes none of these, because deleting a CRD deletes its objects.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from orchestr8.api.access.rbac import ClusterRole
from orchestr8.api.custom.definition import CustomResourceDefinition
from orchestr8.api.meta import ObjectMeta
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.cluster.bundled_definitions import (
    INSTALLED,
    aggregated_role,
    class_writes,
    definition_writes,
    load_definitions,
)
from orchestr8.master.controllers.cluster.default_roles import READ, WRITE
from orchestr8.master.ingress.gateway import CLASS, CONTROLLER, GROUP, objects
from orchestr8.master.ingress.gateway.conditions import Fault
from orchestr8.master.state import cluster_settings
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan
from orchestr8.store.view import Change, View

VERSION = "v1.6.1"
PACKED = Path(__file__).with_name("standard_channel") / "definitions.json.xz"
WATCHED_KINDS = ("ClusterSettings", "CustomResourceDefinition", "ClusterRole", objects.classes.stored_as)

_ALL = Key("CustomResourceDefinition", "", "")
_BUNDLE = f"{GROUP}/bundle-version"
_CHANNEL = f"{GROUP}/channel"
_EDITED = (
    *("backendtlspolicies", "grpcroutes", "httproutes", "listenersets"),
    *("referencegrants", "tcproutes", "tlsroutes", "udproutes"),
)
_PLURALS = ("gatewayclasses", "gateways", *_EDITED)
NAMES = tuple(f"{plural}.{GROUP}" for plural in _PLURALS)


# A Gateway uses an address or the nodes' ports, so only namespace administrators can write Gateways.
_ROLES = (
    aggregated_role("gateway-api", "view", GROUP, _PLURALS, READ),
    aggregated_role("gateway-api", "edit", GROUP, _EDITED, WRITE),
    aggregated_role("gateway-api", "admin", GROUP, ("gateways",), WRITE),
)


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile the whole installation at once; ``key`` is constant."""
    if not cluster_settings.cluster_settings(view).spec.gateway.enabled:
        return NOTHING
    roles = [Create(role) for role in _ROLES if view.get(ClusterRole, "", role.metadata.name) is None]
    gateway_class = class_writes(view, NAMES[0], ObjectMeta(name=CLASS), {"spec": {"controllerName": CONTROLLER}})
    return Plan((*definition_writes(view, PACKED, NAMES, VERSION, _is_ours_and_older), *roles, *gateway_class))


def affected(change: Change, view: View) -> Iterator[Key]:
    if change.key.kind == "ClusterSettings" or change.key.name in NAMES or change.after is None:
        yield _ALL


def all_keys(view: View) -> Iterable[Key]:
    return (_ALL,)


def definitions() -> list[CustomResourceDefinition]:
    """Return the bundled CRDs. They are large, so they are not cached."""
    return load_definitions(PACKED)


def version_fault(view: View) -> Fault | None:
    """Return a fault if an installed CRD has an unsupported bundle version, or None."""
    installed = filter(None, (view.get(CustomResourceDefinition, "", name) for name in NAMES))
    versions = {each.metadata.annotations.get(_BUNDLE, "none") for each in installed}
    unknown = sorted(each for each in versions if not (1, 0) <= _parse_version(each)[:2] <= _parse_version(VERSION)[:2])
    text = f"the installed CRDs have version {', '.join(unknown)}; only features of v1.0 to {VERSION} are supported"
    return Fault("UnsupportedVersion", text) if unknown else None


def _is_ours_and_older(definition: CustomResourceDefinition) -> bool:
    annotations = definition.metadata.annotations
    version = annotations.get(_BUNDLE, "")
    is_ours = annotations.get(INSTALLED) == version and annotations.get(_CHANNEL) == "standard"
    return is_ours and _parse_version(version) < _parse_version(VERSION)


def _parse_version(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"[0-9]{1,9}", version)))
