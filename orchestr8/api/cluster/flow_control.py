"""Define FlowSchema, which sorts requests into priority levels, and PriorityLevelConfiguration, which weighs a level.

Source: the Kubernetes API reference, flowcontrol.apiserver.k8s.io/v1.
"""

from __future__ import annotations

from typing import Annotated

from orchestr8.api.fields import ApiStruct, Int32, Time, about, always, empty
from orchestr8.api.meta import Object, ObjectMeta

EXEMPT = "exempt"


class UserSubject(ApiStruct, frozen=True, kw_only=True):
    """A UserSubject names a user."""

    name: Annotated[str, about("Name of the user, or * for all.")] = always("")


class GroupSubject(ApiStruct, frozen=True, kw_only=True):
    """A GroupSubject names a group of users."""

    name: Annotated[str, about("Name of the group, or * for all.")] = always("")


class ServiceAccountSubject(ApiStruct, frozen=True, kw_only=True):
    """A ServiceAccountSubject names service accounts."""

    name: Annotated[str, about("Name of the account, or * for all of the namespace.")] = always("")
    namespace: Annotated[str, about("Namespace of the account.")] = always("")


class FlowSubject(ApiStruct, frozen=True, kw_only=True):
    """A FlowSubject says whose requests a rule is about."""

    group: Annotated[GroupSubject | None, about("The group, if the kind is Group.")] = None
    kind: Annotated[str, about("User, Group or ServiceAccount.")] = always("")
    service_account: Annotated[ServiceAccountSubject | None, about("The account, if the kind is ServiceAccount.")] = (
        None
    )
    user: Annotated[UserSubject | None, about("The user, if the kind is User.")] = None


class ResourcePolicyRule(ApiStruct, frozen=True, kw_only=True):
    """A ResourcePolicyRule matches requests for objects."""

    api_groups: Annotated[tuple[str, ...], about("API groups, or * for all.", list_type="set")] = always(())
    cluster_scope: Annotated[bool | None, about("Whether requests without a namespace match.")] = None
    namespaces: Annotated[tuple[str, ...], about("Namespaces, or * for all.", list_type="set")] = ()
    resources: Annotated[
        tuple[str, ...], about("Resources such as pods or pods/log, or * for all.", list_type="set")
    ] = always(())
    verbs: Annotated[tuple[str, ...], about("Verbs, or * for all.", list_type="set")] = always(())


class NonResourcePolicyRule(ApiStruct, frozen=True, kw_only=True):
    """A NonResourcePolicyRule matches requests for other paths."""

    non_resource_urls: Annotated[
        tuple[str, ...], about("Paths such as /healthz or /healthz/*, or * for all.", list_type="set")
    ] = always(())
    verbs: Annotated[tuple[str, ...], about("Verbs, or * for all.", list_type="set")] = always(())


class PolicyRulesWithSubjects(ApiStruct, frozen=True, kw_only=True):
    """PolicyRulesWithSubjects matches what one of the subjects asks under one of the rules."""

    non_resource_rules: Annotated[tuple[NonResourcePolicyRule, ...], about("Rules for paths that are no objects.")] = ()
    resource_rules: Annotated[tuple[ResourcePolicyRule, ...], about("Rules for objects.")] = ()
    subjects: Annotated[tuple[FlowSubject, ...], about("Who asks.")] = always(())


class FlowDistinguisherMethod(ApiStruct, frozen=True, kw_only=True):
    """A FlowDistinguisherMethod says who takes turns within a priority level."""

    type: Annotated[str, about("ByUser or ByNamespace.")] = always("")


class PriorityLevelConfigurationReference(ApiStruct, frozen=True, kw_only=True):
    """A PriorityLevelConfigurationReference names a priority level."""

    name: Annotated[str, about("Name of the PriorityLevelConfiguration.")] = always("")


class FlowSchemaSpec(ApiStruct, frozen=True, kw_only=True):
    """FlowSchemaSpec says which requests get which priority level."""

    distinguisher_method: Annotated[
        FlowDistinguisherMethod | None, about("Who takes turns; unset: all matching requests count as one.")
    ] = None
    matching_precedence: Annotated[
        Int32 | None, about("From 1 to 10000, 1000 unless set. Of the schemas that match, the lowest counts.")
    ] = None
    priority_level_configuration: Annotated[
        PriorityLevelConfigurationReference, about("The level that matching requests get.")
    ] = empty(PriorityLevelConfigurationReference)
    rules: Annotated[tuple[PolicyRulesWithSubjects, ...], about("A request matches if one of these does.")] = ()


class FlowSchemaCondition(ApiStruct, frozen=True, kw_only=True):
    """A FlowSchemaCondition describes one aspect of the state of a FlowSchema."""

    last_transition_time: Annotated[Time | None, about("When it changed last.")] = None
    message: Annotated[str | None, about("Explanation for people.")] = None
    reason: Annotated[str | None, about("Explanation in one word, for programs.")] = None
    status: Annotated[str | None, about("True, False or Unknown.")] = None
    type: Annotated[str, about("Type of the condition, such as Dangling.")] = always("")


class FlowSchemaStatus(ApiStruct, frozen=True, kw_only=True):
    """FlowSchemaStatus holds the conditions of a FlowSchema."""

    conditions: Annotated[tuple[FlowSchemaCondition, ...], about("Observations, one per type.", merge_key="type")] = ()


class FlowSchema(Object, frozen=True, kw_only=True):
    """A FlowSchema gives a priority level to the requests that it matches."""

    api_version: str = always("flowcontrol.apiserver.k8s.io/v1")
    kind: str = always("FlowSchema")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    spec: Annotated[FlowSchemaSpec, about("Desired state.")] = empty(FlowSchemaSpec)
    status: Annotated[FlowSchemaStatus, about("Observed state; set by the system, not by users.")] = empty(
        FlowSchemaStatus
    )


class QueuingConfiguration(ApiStruct, frozen=True, kw_only=True):
    """A QueuingConfiguration sizes the queues of a priority level."""

    hand_size: Annotated[Int32 | None, about("How many queues one flow may use; 8 unless set.")] = None
    queue_length_limit: Annotated[Int32 | None, about("How many requests may wait in one queue; 50 unless set.")] = None
    queues: Annotated[Int32 | None, about("How many queues there are; 64 unless set.")] = None


class LimitResponse(ApiStruct, frozen=True, kw_only=True):
    """A LimitResponse says what happens to requests that cannot be served at once."""

    queuing: Annotated[QueuingConfiguration | None, about("The queues, if the type is Queue.")] = None
    type: Annotated[str, about("Queue or Reject.")] = always("")


class LimitedPriorityLevelConfiguration(ApiStruct, frozen=True, kw_only=True):
    """A LimitedPriorityLevelConfiguration gives a level its share of the server."""

    borrowing_limit_percent: Annotated[
        Int32 | None, about("How much the level may borrow from others, in percent of its share.", zero_matters=True)
    ] = None
    lendable_percent: Annotated[
        Int32 | None, about("How much of its share others may borrow, in percent.", zero_matters=True)
    ] = None
    limit_response: Annotated[LimitResponse, about("What happens to requests that cannot be served at once.")] = empty(
        LimitResponse
    )
    nominal_concurrency_shares: Annotated[
        Int32 | None, about("The level's weight among all levels; 30 unless set.", zero_matters=True)
    ] = None


class ExemptPriorityLevelConfiguration(ApiStruct, frozen=True, kw_only=True):
    """An ExemptPriorityLevelConfiguration describes a level whose requests never wait."""

    lendable_percent: Annotated[
        Int32 | None, about("How much of its share others may borrow, in percent.", zero_matters=True)
    ] = None
    nominal_concurrency_shares: Annotated[
        Int32 | None, about("The share of the server that is set aside for the level.", zero_matters=True)
    ] = None


class PriorityLevelConfigurationSpec(ApiStruct, frozen=True, kw_only=True):
    """PriorityLevelConfigurationSpec says how the requests of a level are served."""

    exempt: Annotated[ExemptPriorityLevelConfiguration | None, about("Details, if the type is Exempt.")] = None
    limited: Annotated[LimitedPriorityLevelConfiguration | None, about("Details, if the type is Limited.")] = None
    type: Annotated[str, about("Limited, or Exempt for requests that never wait.")] = always("")


class PriorityLevelConfigurationCondition(ApiStruct, frozen=True, kw_only=True):
    """A PriorityLevelConfigurationCondition describes one aspect of the state of a priority level."""

    last_transition_time: Annotated[Time | None, about("When it changed last.")] = None
    message: Annotated[str | None, about("Explanation for people.")] = None
    reason: Annotated[str | None, about("Explanation in one word, for programs.")] = None
    status: Annotated[str | None, about("True, False or Unknown.")] = None
    type: Annotated[str, about("Type of the condition.")] = always("")


class PriorityLevelConfigurationStatus(ApiStruct, frozen=True, kw_only=True):
    """PriorityLevelConfigurationStatus holds the conditions of a priority level."""

    conditions: Annotated[
        tuple[PriorityLevelConfigurationCondition, ...], about("Observations, one per type.", merge_key="type")
    ] = ()


class PriorityLevelConfiguration(Object, frozen=True, kw_only=True):
    """A PriorityLevelConfiguration describes one priority level of requests."""

    api_version: str = always("flowcontrol.apiserver.k8s.io/v1")
    kind: str = always("PriorityLevelConfiguration")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    spec: Annotated[PriorityLevelConfigurationSpec, about("Desired state.")] = empty(PriorityLevelConfigurationSpec)
    status: Annotated[PriorityLevelConfigurationStatus, about("Observed state; set by the system, not by users.")] = (
        empty(PriorityLevelConfigurationStatus)
    )
