"""Reviews and token requests, by which clients check identities and permissions. None of them is stored.

Source: the Kubernetes API reference, "Authorization Resources" and "Authentication Resources".
"""

from __future__ import annotations

from typing import Annotated, Any

from orchestr8.api.fields import ApiStruct, Int64, Time, about, always, empty
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.meta import LabelSelectorRequirement, Object, ObjectMeta
from orchestr8.api.validation.field_errors import FieldErrors


class FieldSelectorAttributes(ApiStruct, frozen=True, kw_only=True):
    """FieldSelectorAttributes limits an access review to objects with certain fields."""

    raw_selector: Annotated[str | None, about("The selector in text form.")] = None
    requirements: Annotated[tuple[dict[str, Any], ...], about("The selector's requirements.")] = ()


class LabelSelectorAttributes(ApiStruct, frozen=True, kw_only=True):
    """LabelSelectorAttributes limits an access review to objects with certain labels."""

    raw_selector: Annotated[str | None, about("The selector in text form.")] = None
    requirements: Annotated[tuple[LabelSelectorRequirement, ...], about("The selector's requirements.")] = ()


class ResourceAttributes(ApiStruct, frozen=True, kw_only=True):
    """ResourceAttributes describes a request for a resource."""

    field_selector: Annotated[
        FieldSelectorAttributes | None, about("Limits the request to objects with these fields.")
    ] = None
    group: Annotated[str | None, about("API group; empty for the core group.")] = None
    label_selector: Annotated[
        LabelSelectorAttributes | None, about("Limits the request to objects with these labels.")
    ] = None
    name: Annotated[str | None, about("Name of the object; empty for all.")] = None
    namespace: Annotated[str | None, about("Namespace; empty for all namespaces or for cluster-scoped resources.")] = (
        None
    )
    resource: Annotated[str | None, about("Plural resource name; * for all.")] = None
    subresource: Annotated[str | None, about("Subresource, such as log.")] = None
    verb: Annotated[
        str | None, about("Request verb: get, list, watch, create, update, patch, delete, or * for all.")
    ] = None
    version: Annotated[str | None, about("API version; * for all.")] = None


class NonResourceAttributes(ApiStruct, frozen=True, kw_only=True):
    """NonResourceAttributes describes a request for a path that is not a resource."""

    path: Annotated[str | None, about("Path of the URL.")] = None
    verb: Annotated[str | None, about("HTTP method in lower case, such as get or post, or * for all.")] = None


class SelfSubjectAccessReviewSpec(ApiStruct, frozen=True, kw_only=True):
    """SelfSubjectAccessReviewSpec describes the request that the caller wants to make."""

    non_resource_attributes: Annotated[NonResourceAttributes | None, about("A request for a non-resource path.")] = None
    resource_attributes: Annotated[ResourceAttributes | None, about("A request for a resource.")] = None


class SubjectAccessReviewStatus(ApiStruct, frozen=True, kw_only=True):
    """SubjectAccessReviewStatus reports whether the request is allowed."""

    allowed: Annotated[bool, about("Whether the request is allowed.")] = always(False)
    denied: Annotated[
        bool | None, about("Whether the request is explicitly denied, regardless of other authorizers.")
    ] = None
    evaluation_error: Annotated[str | None, about("Error that occurred during the check.")] = None
    reason: Annotated[str | None, about("Why the request is allowed or denied.")] = None


class SelfSubjectAccessReview(Object, frozen=True, kw_only=True):
    """A SelfSubjectAccessReview checks whether the caller may perform a specific request."""

    api_version: str = always("authorization.k8s.io/v1")
    kind: str = always("SelfSubjectAccessReview")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[SelfSubjectAccessReviewSpec, about("The request to check.")] = empty(SelfSubjectAccessReviewSpec)
    status: Annotated[SubjectAccessReviewStatus, about("The result. Set by the server.")] = empty(
        SubjectAccessReviewStatus
    )


class SubjectAccessReviewSpec(ApiStruct, frozen=True, kw_only=True):
    """SubjectAccessReviewSpec describes a request and the user who wants to make it."""

    extra: Annotated[dict[str, tuple[str, ...]], about("Extra attributes of the user.")] = {}
    groups: Annotated[tuple[str, ...], about("Groups that the user belongs to.")] = ()
    non_resource_attributes: Annotated[NonResourceAttributes | None, about("A request for a non-resource path.")] = None
    resource_attributes: Annotated[ResourceAttributes | None, about("A request for a resource.")] = None
    uid: Annotated[str | None, about("UID of the user.")] = None
    user: Annotated[str | None, about("Name of the user. Only the groups listed in groups are considered.")] = None


class SubjectAccessReview(Object, frozen=True, kw_only=True):
    """A SubjectAccessReview checks whether a user or group may perform a specific request."""

    api_version: str = always("authorization.k8s.io/v1")
    kind: str = always("SubjectAccessReview")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[SubjectAccessReviewSpec, about("The request to check, and its user.")] = empty(
        SubjectAccessReviewSpec
    )
    status: Annotated[SubjectAccessReviewStatus, about("The result. Set by the server.")] = empty(
        SubjectAccessReviewStatus
    )


class LocalSubjectAccessReview(Object, frozen=True, kw_only=True):
    """A LocalSubjectAccessReview checks whether a user or group may perform a request in the review's namespace."""

    api_version: str = always("authorization.k8s.io/v1")
    kind: str = always("LocalSubjectAccessReview")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[SubjectAccessReviewSpec, about("The request to check, and its user.")] = empty(
        SubjectAccessReviewSpec
    )
    status: Annotated[SubjectAccessReviewStatus, about("The result. Set by the server.")] = empty(
        SubjectAccessReviewStatus
    )


class ResourceRule(ApiStruct, frozen=True, kw_only=True):
    """A ResourceRule lists the verbs that are allowed on a set of resources."""

    api_groups: Annotated[tuple[str, ...], about("API groups; * for all.")] = ()
    resource_names: Annotated[tuple[str, ...], about("Names of objects; empty for all.")] = ()
    resources: Annotated[tuple[str, ...], about("Plural resource names; * for all.")] = ()
    verbs: Annotated[tuple[str, ...], about("Allowed verbs; * for all.")] = always(())


class NonResourceRule(ApiStruct, frozen=True, kw_only=True):
    """A NonResourceRule lists the verbs that are allowed on a set of paths."""

    non_resource_urls: Annotated[tuple[str, ...], about("Paths; * for all.")] = ()
    verbs: Annotated[tuple[str, ...], about("Allowed verbs; * for all.")] = always(())


class SelfSubjectRulesReviewSpec(ApiStruct, frozen=True, kw_only=True):
    """SelfSubjectRulesReviewSpec specifies the namespace to list permissions for."""

    namespace: Annotated[str | None, about("Namespace to list permissions for.")] = None


class SubjectRulesReviewStatus(ApiStruct, frozen=True, kw_only=True):
    """SubjectRulesReviewStatus lists everything that the caller may do in the namespace."""

    evaluation_error: Annotated[str | None, about("Error that occurred while listing the rules.")] = None
    incomplete: Annotated[bool, about("Whether the list of rules may be incomplete.")] = always(False)
    non_resource_rules: Annotated[tuple[NonResourceRule, ...], about("Rules for non-resource paths.")] = always(())
    resource_rules: Annotated[tuple[ResourceRule, ...], about("Rules for resources.")] = always(())


class SelfSubjectRulesReview(Object, frozen=True, kw_only=True):
    """A SelfSubjectRulesReview lists what the caller may do in a namespace."""

    api_version: str = always("authorization.k8s.io/v1")
    kind: str = always("SelfSubjectRulesReview")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[SelfSubjectRulesReviewSpec, about("The namespace to list permissions for.")] = empty(
        SelfSubjectRulesReviewSpec
    )
    status: Annotated[SubjectRulesReviewStatus, about("The result. Set by the server.")] = empty(
        SubjectRulesReviewStatus
    )


class UserInfo(ApiStruct, frozen=True, kw_only=True):
    """UserInfo identifies a user and the user's groups."""

    extra: Annotated[dict[str, tuple[str, ...]], about("Extra attributes of the user.")] = {}
    groups: Annotated[tuple[str, ...], about("Groups that the user belongs to.")] = ()
    uid: Annotated[str | None, about("UID of the user.")] = None
    username: Annotated[str | None, about("Name of the user.")] = None


class SelfSubjectReviewStatus(ApiStruct, frozen=True, kw_only=True):
    """SelfSubjectReviewStatus holds the caller's identity as the server sees it."""

    user_info: Annotated[UserInfo | None, about("The authenticated caller.")] = None


class SelfSubjectReview(Object, frozen=True, kw_only=True):
    """A SelfSubjectReview returns the identity that the caller is authenticated as."""

    api_version: str = always("authentication.k8s.io/v1")
    kind: str = always("SelfSubjectReview")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    status: Annotated[SelfSubjectReviewStatus, about("The result. Set by the server.")] = empty(SelfSubjectReviewStatus)


class BoundObjectReference(ApiStruct, frozen=True, kw_only=True):
    """A BoundObjectReference identifies the object that a token is bound to. Deleting the object revokes the token."""

    api_version: Annotated[str | None, about("Group and version of the object's kind.")] = None
    kind: Annotated[str | None, about("Pod, Secret or Node.")] = None
    name: Annotated[str | None, about("Name of the object.")] = None
    uid: Annotated[str | None, about("UID of the object. If unset, the current object with that name is used.")] = None


class TokenRequestSpec(ApiStruct, frozen=True, kw_only=True):
    """TokenRequestSpec describes the audiences and the lifetime of the requested token."""

    attestations: Annotated[dict[str, tuple[str, ...]], about("Attestations from third parties. Ignored.")] = {}
    audiences: Annotated[
        tuple[str, ...], about("Intended recipients of the token. Defaults to this cluster's API.", list_type="atomic")
    ] = always(())
    bound_object_ref: Annotated[
        BoundObjectReference | None, about("The token is valid only while this object exists.")
    ] = None
    expiration_seconds: Annotated[
        Int64 | None, about("Lifetime of the token, at least 600 seconds. Defaults to one hour.", zero_matters=True)
    ] = None


class TokenRequestStatus(ApiStruct, frozen=True, kw_only=True):
    """TokenRequestStatus holds the issued token."""

    expiration_timestamp: Annotated[Time | None, about("Time at which the token expires.")] = always(None)
    token: Annotated[str, about("The bearer token.")] = always("")


class TokenRequest(Object, frozen=True, kw_only=True):
    """A TokenRequest requests a token for a ServiceAccount."""

    api_version: str = always("authentication.k8s.io/v1")
    kind: str = always("TokenRequest")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[TokenRequestSpec, about("The requested token.")] = empty(TokenRequestSpec)
    status: Annotated[TokenRequestStatus, about("The issued token. Set by the server.")] = empty(TokenRequestStatus)


class TokenReviewSpec(ApiStruct, frozen=True, kw_only=True):
    """TokenReviewSpec holds the token to check."""

    audiences: Annotated[
        tuple[str, ...],
        about("Audiences of the requesting server. The token must be valid for at least one.", list_type="atomic"),
    ] = ()
    token: Annotated[str | None, about("The bearer token to check.")] = None


class TokenReviewStatus(ApiStruct, frozen=True, kw_only=True):
    """TokenReviewStatus reports whether the token is valid and which user it belongs to."""

    audiences: Annotated[
        tuple[str, ...], about("The requested audiences that the token is valid for.", list_type="atomic")
    ] = ()
    authenticated: Annotated[bool | None, about("Whether the token is valid.")] = None
    error: Annotated[str | None, about("Why the token is not valid.")] = None
    user: Annotated[UserInfo, about("The user that the token belongs to.")] = empty(UserInfo)


class TokenReview(Object, frozen=True, kw_only=True):
    """A TokenReview checks whether a token is valid and which user it belongs to."""

    api_version: str = always("authentication.k8s.io/v1")
    kind: str = always("TokenReview")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[TokenReviewSpec, about("The token to check.")] = empty(TokenReviewSpec)
    status: Annotated[TokenReviewStatus, about("The result. Set by the server.")] = empty(TokenReviewStatus)


def check_access_review(errors: FieldErrors, review: SelfSubjectAccessReview) -> None:
    spec = review.spec
    if (spec.resource_attributes is None) == (spec.non_resource_attributes is None):
        errors.invalid(
            "spec.resourceAttributes",
            "",
            "exactly one of nonResourceAttributes or resourceAttributes must be specified",
        )


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=SelfSubjectAccessReview,
        namespaced=False,
        verbs=("create",),
        level=0,
        validate=check_access_review,
    ),
    Kind(
        cls=SelfSubjectRulesReview,
        namespaced=False,
        verbs=("create",),
        level=0,
    ),
    Kind(
        cls=SubjectAccessReview,
        namespaced=False,
        verbs=("create",),
    ),
    Kind(
        cls=LocalSubjectAccessReview,
        verbs=("create",),
    ),
    Kind(
        cls=SelfSubjectReview,
        namespaced=False,
        verbs=("create",),
        level=0,
    ),
    Kind(
        cls=TokenReview,
        namespaced=False,
        verbs=("create",),
    ),
)
