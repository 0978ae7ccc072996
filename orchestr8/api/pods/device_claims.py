"""Define how a pod names the ResourceClaims that it uses. Source: the Kubernetes API reference, "Pod"."""

from __future__ import annotations

from typing import Annotated

from orchestr8.api.fields import ApiStruct, about, always


class PodResourceClaim(ApiStruct, frozen=True, kw_only=True):
    """A PodResourceClaim names a ResourceClaim for the pod's containers, or a template to make one from."""

    name: Annotated[str, about("Name by which containers refer to it.")] = always("")
    resource_claim_name: Annotated[str | None, about("A claim in the pod's namespace.", zero_matters=True)] = None
    resource_claim_template_name: Annotated[
        str | None, about("A template from which the pod gets a claim of its own.", zero_matters=True)
    ] = None


class PodResourceClaimStatus(ApiStruct, frozen=True, kw_only=True):
    """A PodResourceClaimStatus names the ResourceClaim that was made from a template."""

    name: Annotated[str, about("Name in the pod's resourceClaims.")] = always("")
    resource_claim_name: Annotated[str | None, about("Name of the claim; unset: none was needed.")] = None
