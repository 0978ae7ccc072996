"""The validation rules that a release did not have, so that its exports may break them. Pure.

An import may ignore these rules and no others. It can therefore store only objects that an upgraded cluster may hold
anyway, which controllers and workers must tolerate. A change that rejects more objects than before adds its field here.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from orchestr8.api.custom.definition_validation import PROTECTED_GROUPS
from orchestr8.api.custom.kind import CustomKind
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.meta import Object
from orchestr8.api.validation.objects import validate_stored
from orchestr8.errors import Cause

# The fields are written without list indexes, and match every field below them.
_POD_FIELDS = re.compile(
    r"(.*\.)?spec\.(dnsConfig\.(options|searches)|resourceClaims|(initC|c)ontainers\.(volumeDevices|resources\.claims))\b"
)
_INGRESS_FIELDS = re.compile(r".*\.service\.port\.name$")
_SETTINGS_FIELDS = re.compile(r"spec\.(ingress\.https?|network\.(vxlan|wireguard))Port$")
_ADDRESS_WITH_ZONE = re.compile(
    r'Invalid value: "\[?[0-9a-fA-F]*:[0-9a-fA-F:.]*%[^"\\]*": must be (a valid IP|a valid CIDR|an IP|FIRST-LAST)'
)
_KINDS_WITH_EXPRESSIONS = ("CustomResourceDefinition", "MutatingAdmissionPolicy", "ValidatingAdmissionPolicy")
_EXPRESSION_FIELDS = re.compile(r"spec\..*(\.rule|[eE]xpression|\.openAPIV3Schema)$")
_INDEX = re.compile(r"\[\d+\]")
_WRONG_TYPE = re.compile(r"must be of type (array|boolean|integer|number|object|string)( or string)?$")


def established_errors(kind: Kind, obj: Object, causes: Sequence[Cause]) -> tuple[Cause, ...]:
    """Return those of an object's errors for which every release would have rejected it."""
    if isinstance(kind, CustomKind):
        return tuple(each for each in causes if not _may_be_newer_constraint(kind, each))
    if kind.kind in _KINDS_WITH_EXPRESSIONS:
        # Only the checks of types and costs are newer. An expression that does not compile would block other writes.
        basic = set(validate_stored(obj))
        return tuple(each for each in causes if each in basic or not _EXPRESSION_FIELDS.match(each.field))
    return tuple(each for each in causes if not _is_newer_rule(kind, each))


def _is_newer_rule(kind: Kind, cause: Cause) -> bool:
    fields = {"Ingress": _INGRESS_FIELDS, "ClusterSettings": _SETTINGS_FIELDS}.get(kind.kind, _POD_FIELDS)
    if kind.kind == "ClusterSettings" and "must be between" in cause.message:
        return False
    return bool(fields.match(_INDEX.sub("", cause.field)) or _ADDRESS_WITH_ZONE.match(cause.message))


def _may_be_newer_constraint(kind: Kind, cause: Cause) -> bool:
    """Return whether a custom object may have been stored with this error.

    Any constraint can be newer than the object, because a definition can change. The kinds that Kubernetes defines
    must always be valid, because the built-in controllers read some of them.
    """
    is_metadata = cause.field.partition(".")[0] == "metadata"
    return not (is_metadata or kind.group.endswith(PROTECTED_GROUPS) or _WRONG_TYPE.search(cause.message))
