"""Validate a pod's device claims and its containers' references to them."""

from __future__ import annotations

from collections.abc import Collection

from orchestr8.api.pods.container import ContainerResourceClaim
from orchestr8.api.pods.pod import PodSpec
from orchestr8.api.validation import syntax
from orchestr8.api.validation.common import check_text, check_unique, enumerate_paths
from orchestr8.api.validation.field_errors import FieldErrors

_SOURCES = "`resourceClaimName`, `resourceClaimTemplateName`"


def check_resource_claims(errors: FieldErrors, spec: PodSpec, path: str) -> None:
    names: set[str] = set()
    for item_path, claim in enumerate_paths(errors, f"{path}.resourceClaims", spec.resource_claims):
        check_text(errors, f"{item_path}.name", claim.name, syntax.label)
        check_unique(errors, f"{item_path}.name", claim.name, names)
        sources = {
            "resourceClaimName": claim.resource_claim_name,
            "resourceClaimTemplateName": claim.resource_claim_template_name,
        }
        given = {field: name for field, name in sources.items() if name is not None}
        if not given:
            errors.invalid(item_path, claim, f"must specify one of: {_SOURCES}")
        elif len(given) > 1:
            errors.invalid(item_path, claim, f"at most one of {_SOURCES} may be specified")
        for field, name in given.items():
            check_text(errors, f"{item_path}.{field}", name, syntax.subdomain)
    for field, containers in (("initContainers", spec.init_containers), ("containers", spec.containers)):
        for index, container in enumerate(containers):
            if container.resources is not None and container.resources.claims:
                _check_uses(errors, f"{path}.{field}[{index}].resources.claims", container.resources.claims, names)


def _check_uses(
    errors: FieldErrors, path: str, uses: tuple[ContainerResourceClaim, ...], names: Collection[str]
) -> None:
    requests: dict[str, set[str | None]] = {}  # None stands for all requests of a claim
    for item_path, use in enumerate_paths(errors, path, uses):
        if not use.name:
            errors.required(item_path)
        elif use.name not in names:
            errors.invalid(item_path, use.name, "must be one of the names in pod.spec.resourceClaims")
        check_text(errors, f"{item_path}.request", use.request, syntax.label, optional=True)
        before = requests.setdefault(use.name, set())
        if before and (not use.request or not before.isdisjoint((None, use.request))):
            errors.duplicate(item_path, use.name)
        before.add(use.request or None)
