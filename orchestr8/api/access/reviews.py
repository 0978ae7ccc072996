"""Define the reviews and token requests by which clients ask who they are and what they may do. None is stored.

Source: the Kubernetes API reference, "Authorization Resources" and "Authentication Resources".
"""

from __future__ import annotations

from typing import Annotated, Any

from orchestr8.api.field_errors import FieldErrors
from orchestr8.api.fields import ApiStruct, Int64, Time, about, always, empty
from orchestr8.api.kind import Kind
from orchestr8.api.meta import LabelSelectorRequirement, Object, ObjectMeta


class FieldSelectorAttributes(ApiStruct, frozen=True, kw_only=True):
    """FieldSelectorAttributes limits an access review to objects with certain fields."""

    raw_selector: Annotated[str | None, about("The selector as text.")] = None
    requirements: Annotated[tuple[dict[str, Any], ...], about("The selector's conditions.")] = ()


class LabelSelectorAttributes(ApiStruct, frozen=True, kw_only=True):
    """LabelSelectorAttributes limits an access review to objects with certain labels."""

    raw_selector: Annotated[str | None, about("The selector as text.")] = None
    requirements: Annotated[tuple[LabelSelectorRequirement, ...], about("The selector's conditions.")] = ()


class ResourceAttributes(ApiStruct, frozen=True, kw_only=True):
    """ResourceAttributes describes a request for a resource."""

    field_selector: Annotated[FieldSelectorAttributes | None, about("Only objects with these fields.")] = None
    group: Annotated[str | None, about("API group; empty for the core group.")] = None
    label_selector: Annotated[LabelSelectorAttributes | None, about("Only objects with these labels.")] = None
    name: Annotated[str | None, about("Name of the object; empty for all.")] = None
    namespace: Annotated[str | None, about("Namespace; empty for all, or for resources without one.")] = None
    resource: Annotated[str | None, about("Resource in the plural; * for all.")] = None
    subresource: Annotated[str | None, about("Subresource, such as log.")] = None
    verb: Annotated[
        str | None, about("What is done: get, list, watch, create, update, patch, delete, or * for all.")
    ] = None
    version: Annotated[str | None, about("Version; * for all.")] = None


class NonResourceAttributes(ApiStruct, frozen=True, kw_only=True):
    """NonResourceAttributes describes a request for a path that is not a resource."""

    path: Annotated[str | None, about("Path of the URL.")] = None
    verb: Annotated[
        str | None, about("What is done: get, list, watch, create, update, patch, delete, or * for all.")
    ] = None


class SelfSubjectAccessReviewSpec(ApiStruct, frozen=True, kw_only=True):
    """SelfSubjectAccessReviewSpec describes the request that the caller wants to make."""

    non_resource_attributes: Annotated[NonResourceAttributes | None, about("A request for a path.")] = None
    resource_attributes: Annotated[ResourceAttributes | None, about("A request for a resource.")] = None


class SubjectAccessReviewStatus(ApiStruct, frozen=True, kw_only=True):
    """SubjectAccessReviewStatus says whether the request is allowed."""

    allowed: Annotated[bool, about("Whether it is allowed.")] = always(False)
    denied: Annotated[bool | None, about("Whether it is refused whatever others say.")] = None
    evaluation_error: Annotated[str | None, about("What went wrong during the check.")] = None
    reason: Annotated[str | None, about("Explanation in one word, for programs.")] = None


class SelfSubjectAccessReview(Object, frozen=True, kw_only=True):
    """A SelfSubjectAccessReview checks whether the caller may make one request."""

    api_version: str = always("authorization.k8s.io/v1")
    kind: str = always("SelfSubjectAccessReview")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    spec: Annotated[SelfSubjectAccessReviewSpec, about("The request to check.")] = empty(SelfSubjectAccessReviewSpec)
    status: Annotated[SubjectAccessReviewStatus, about("The answer; set by the server.")] = empty(
        SubjectAccessReviewStatus
    )


class SubjectAccessReviewSpec(ApiStruct, frozen=True, kw_only=True):
    """SubjectAccessReviewSpec describes a request and the user who wants to make it."""

    extra: Annotated[dict[str, tuple[str, ...]], about("Further facts about the user.")] = {}
    groups: Annotated[tuple[str, ...], about("Groups the user is in.")] = ()
    non_resource_attributes: Annotated[NonResourceAttributes | None, about("A request for a path.")] = None
    resource_attributes: Annotated[ResourceAttributes | None, about("A request for a resource.")] = None
    uid: Annotated[str | None, about("Identity of the user.")] = None
    user: Annotated[str | None, about("Name of the user; he is only in the groups that are named.")] = None


class SubjectAccessReview(Object, frozen=True, kw_only=True):
    """A SubjectAccessReview checks whether a user or group may make one request."""

    api_version: str = always("authorization.k8s.io/v1")
    kind: str = always("SubjectAccessReview")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    spec: Annotated[SubjectAccessReviewSpec, about("The request to check, and its user.")] = empty(
        SubjectAccessReviewSpec
    )
    status: Annotated[SubjectAccessReviewStatus, about("The answer; set by the server.")] = empty(
        SubjectAccessReviewStatus
    )


class LocalSubjectAccessReview(Object, frozen=True, kw_only=True):
    """A LocalSubjectAccessReview checks whether a user or group may make one request in the review's namespace."""

    api_version: str = always("authorization.k8s.io/v1")
    kind: str = always("LocalSubjectAccessReview")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    spec: Annotated[SubjectAccessReviewSpec, about("The request to check, and its user.")] = empty(
        SubjectAccessReviewSpec
    )
    status: Annotated[SubjectAccessReviewStatus, about("The answer; set by the server.")] = empty(
        SubjectAccessReviewStatus
    )


class ResourceRule(ApiStruct, frozen=True, kw_only=True):
    """A ResourceRule lists the verbs that are allowed on some resources."""

    api_groups: Annotated[tuple[str, ...], about("API groups; * for all.")] = ()
    resource_names: Annotated[tuple[str, ...], about("Names of objects; empty for all.")] = ()
    resources: Annotated[tuple[str, ...], about("Resources in the plural; * for all.")] = ()
    verbs: Annotated[tuple[str, ...], about("What may be done; * for all.")] = always(())


class NonResourceRule(ApiStruct, frozen=True, kw_only=True):
    """A NonResourceRule lists the verbs that are allowed on some paths."""

    non_resource_urls: Annotated[tuple[str, ...], about("Paths; * for all.")] = ()
    verbs: Annotated[tuple[str, ...], about("What may be done; * for all.")] = always(())


class SelfSubjectRulesReviewSpec(ApiStruct, frozen=True, kw_only=True):
    """SelfSubjectRulesReviewSpec names the namespace that the caller asks about."""

    namespace: Annotated[str | None, about("Namespace to ask for.")] = None


class SubjectRulesReviewStatus(ApiStruct, frozen=True, kw_only=True):
    """SubjectRulesReviewStatus lists everything that the caller may do in the namespace."""

    evaluation_error: Annotated[str | None, about("What went wrong while the rules were listed.")] = None
    incomplete: Annotated[bool, about("Whether there may be more rules than these.")] = always(False)
    non_resource_rules: Annotated[tuple[NonResourceRule, ...], about("Rules for paths.")] = always(())
    resource_rules: Annotated[tuple[ResourceRule, ...], about("Rules for resources.")] = always(())


class SelfSubjectRulesReview(Object, frozen=True, kw_only=True):
    """A SelfSubjectRulesReview lists what the caller may do in a namespace."""

    api_version: str = always("authorization.k8s.io/v1")
    kind: str = always("SelfSubjectRulesReview")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    spec: Annotated[SelfSubjectRulesReviewSpec, about("The namespace to ask about.")] = empty(
        SelfSubjectRulesReviewSpec
    )
    status: Annotated[SubjectRulesReviewStatus, about("The answer; set by the server.")] = empty(
        SubjectRulesReviewStatus
    )


class UserInfo(ApiStruct, frozen=True, kw_only=True):
    """UserInfo identifies a user and the groups that the user is in."""

    extra: Annotated[dict[str, tuple[str, ...]], about("Further facts about the user.")] = {}
    groups: Annotated[tuple[str, ...], about("Groups the user is in.")] = ()
    uid: Annotated[str | None, about("Identity of the user.")] = None
    username: Annotated[str | None, about("Name of the user.")] = None


class SelfSubjectReviewStatus(ApiStruct, frozen=True, kw_only=True):
    """SelfSubjectReviewStatus says as whom the server knows the caller."""

    user_info: Annotated[UserInfo | None, about("Who the caller is.")] = None


class SelfSubjectReview(Object, frozen=True, kw_only=True):
    """A SelfSubjectReview asks the server as whom it knows the caller."""

    api_version: str = always("authentication.k8s.io/v1")
    kind: str = always("SelfSubjectReview")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    status: Annotated[SelfSubjectReviewStatus, about("The answer; set by the server.")] = empty(SelfSubjectReviewStatus)


class BoundObjectReference(ApiStruct, frozen=True, kw_only=True):
    """A BoundObjectReference names the object that a token is bound to; the token ends with the object."""

    api_version: Annotated[str | None, about("Group and version of the object's kind.")] = None
    kind: Annotated[str | None, about("Pod, Secret or Node.")] = None
    name: Annotated[str | None, about("Name of the object.")] = None
    uid: Annotated[str | None, about("Identity of the object; unset: whichever has the name now.")] = None


class TokenRequestSpec(ApiStruct, frozen=True, kw_only=True):
    """TokenRequestSpec describes who may accept the requested token and how long it is valid."""

    attestations: Annotated[dict[str, tuple[str, ...]], about("What others vouch for. Not looked at.")] = {}
    audiences: Annotated[
        tuple[str, ...], about("Who may accept the token; unset: this cluster's API.", list_type="atomic")
    ] = always(())
    bound_object_ref: Annotated[
        BoundObjectReference | None, about("The token is good no longer than this object is there.")
    ] = None
    expiration_seconds: Annotated[
        Int64 | None, about("How long it is good: 600 seconds at least, an hour unless set.", zero_matters=True)
    ] = None


class TokenRequestStatus(ApiStruct, frozen=True, kw_only=True):
    """TokenRequestStatus holds the issued token."""

    expiration_timestamp: Annotated[Time | None, about("When it ends.")] = always(None)
    token: Annotated[str, about("The token itself.")] = always("")


class TokenRequest(Object, frozen=True, kw_only=True):
    """A TokenRequest asks for a token of a ServiceAccount."""

    api_version: str = always("authentication.k8s.io/v1")
    kind: str = always("TokenRequest")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    spec: Annotated[TokenRequestSpec, about("The token that is asked for.")] = empty(TokenRequestSpec)
    status: Annotated[TokenRequestStatus, about("The issued token; set by the server.")] = empty(TokenRequestStatus)


class TokenReviewSpec(ApiStruct, frozen=True, kw_only=True):
    """TokenReviewSpec holds the token to check."""

    audiences: Annotated[
        tuple[str, ...],
        about("Audiences of the server that asks; the token must be for one of these.", list_type="atomic"),
    ] = ()
    token: Annotated[str | None, about("The token.")] = None


class TokenReviewStatus(ApiStruct, frozen=True, kw_only=True):
    """TokenReviewStatus says whether the token is valid and whose it is."""

    audiences: Annotated[
        tuple[str, ...], about("The audiences of the review that the token is for.", list_type="atomic")
    ] = ()
    authenticated: Annotated[bool | None, about("Whether the token is good.")] = None
    error: Annotated[str | None, about("Why the token is not valid.")] = None
    user: Annotated[UserInfo, about("The user whose token it is.")] = empty(UserInfo)


class TokenReview(Object, frozen=True, kw_only=True):
    """A TokenReview checks whether a token is valid and whose it is."""

    api_version: str = always("authentication.k8s.io/v1")
    kind: str = always("TokenReview")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    spec: Annotated[TokenReviewSpec, about("The token to check.")] = empty(TokenReviewSpec)
    status: Annotated[TokenReviewStatus, about("The answer; set by the server.")] = empty(TokenReviewStatus)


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
