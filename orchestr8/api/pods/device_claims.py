"""A pod's references to the ResourceClaims that it uses. Source: the Kubernetes API reference, "Pod"."""

from __future__ import annotations

from typing import Annotated

from orchestr8.api.fields import ApiStruct, about, always


class PodResourceClaim(ApiStruct, frozen=True, kw_only=True):
    """A PodResourceClaim names a ResourceClaim for the pod's containers, or a template to create one from."""

    name: Annotated[str, about("Name by which containers refer to the claim.")] = always("")
    resource_claim_name: Annotated[
        str | None, about("Name of a ResourceClaim in the pod's namespace.", zero_matters=True)
    ] = None
    resource_claim_template_name: Annotated[
        str | None, about("Name of a template from which the pod's own claim is created.", zero_matters=True)
    ] = None


class PodResourceClaimStatus(ApiStruct, frozen=True, kw_only=True):
    """A PodResourceClaimStatus names the ResourceClaim that was created from a template."""

    name: Annotated[str, about("Name in the pod's resourceClaims.")] = always("")
    resource_claim_name: Annotated[str | None, about("Name of the ResourceClaim. Unset if none was needed.")] = None
